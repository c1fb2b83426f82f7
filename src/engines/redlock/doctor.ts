/** The checks of `holdfast doctor` for Redlock. They leave no key behind and admit no node, because the settings may be a trial. */
import { certificateAdvice } from "../../config/tls.ts";
import { withTlsAdvice } from "../../clients/redis/index.ts";
import { messageOf } from "../../clients/redis/errors.ts";
import { FAILED_WRITE_ADVICE, TEST_WRITE, timeWrite } from "../../clients/redis/test-write.ts";
import type { Clock } from "../../runtime/clock.ts";
import {
  examine,
  judgeRoundTrips,
  judgeWakeups,
  measure,
  type RoundTrips,
} from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../core/diagnostics/finding.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { Timeouts } from "../../runtime/timeouts.ts";
import { FULL_MEMORY_ADVICE, isMemoryFull, parseInfo } from "../../clients/redis/info.ts";
import { ENABLE_PERSISTENCE, readPersistence } from "../../clients/redis/persistence.ts";
import { missingPermissions } from "../../clients/redis/permissions.ts";
import { nextStep, REPLACE_DEAD_NODE } from "./membership/admission-rule.ts";
import { ClockGuard } from "./clock-guard.ts";
import { duplicateServer, membershipProblem } from "./membership/membership-check.ts";
import { isVoter, newestList } from "./membership/node-view.ts";
import { RedlockNode, type Server } from "./node.ts";
import { CHANNEL_PREFIX, FORMAT, LOCK_PREFIX, NODE_KEY } from "./scripts.ts";
import { quarantineMs, type Settings } from "./options.ts";
import { Wakeups } from "./wakeups.ts";

const PERMISSIONS = "grant the permissions listed in docs/engines/redlock.md";

/** Reports that `nodes` cannot vote. The verdict depends on whether a majority remains after all such reports. */
type Disqualify = (nodes: readonly RedlockNode[], subject: string, found: string, advice: string) => Finding;

export function diagnose(
  servers: () => Promise<readonly Server[]>,
  settings: Settings,
  clock: Clock,
): Promise<readonly Finding[]> {
  return examine(clock, runChecks(servers, settings, clock));
}

async function* runChecks(
  open: () => Promise<readonly Server[]>,
  settings: Settings,
  clock: Clock,
): AsyncIterable<Finding> {
  const servers = await open();
  const guard = new ClockGuard({ maxSkewMs: settings.maxClockSkewMs, quarantineMs: quarantineMs(settings) });
  const inFlight = new Timeouts(clock);
  const parts = { settings, clock, guard, inFlight, isActive: () => false, changed: () => {} };
  const all = servers.map((server, index) => new RedlockNode(index, server, parts));
  try {
    await Promise.allSettled(all.map((node) => node.connection.open()));
    const nodes = all.filter((node) => node.connected);
    yield checkConnections(all, settings);
    const hosts = checkHosts(all);
    yield hosts;
    if (nodes.length < settings.quorum || hosts.verdict === "broken") return;
    yield checkFormat(nodes);
    yield checkVotes(all, settings);
    const voters = votersAmong(all, settings);
    // Without a majority of voters, `checkVotes` says whether the others will get their votes.
    const usable = new Set(voters.length >= settings.quorum ? voters : nodes);
    const disqualify: Disqualify = (unable, ...text) => {
      for (const node of unable) usable.delete(node);
      return pending((usable.size < settings.quorum ? broken : unsafe)(...text));
    };
    yield* checkMemory(nodes, disqualify);
    yield checkGuards(settings);
    yield await checkPersistence(nodes, settings);
    const rights = await checkRights(nodes);
    yield rights;
    yield await checkMessages(nodes, settings, clock);
    const times = await measure(clock, () => Promise.all(nodes.map((node) => node.readClock())));
    yield checkTimes(times, settings);
    yield checkClocks(nodes, guard, settings, disqualify);
    const writable = voters.filter((node) => usable.has(node));
    if (writable.length > 0 && rights.verdict !== "broken") yield await checkWrites(writable, clock, disqualify);
  } finally {
    await Promise.all(all.map((node) => node.close()));
    inFlight.clear();
  }
}

function checkConnections(all: readonly RedlockNode[], { quorum }: Settings): Finding {
  const problem = all.find(({ connection }) => connection.problem)?.connection.problem;
  if (problem !== undefined)
    return pending(broken("connection", problem.message, "clients cannot connect until this is fixed"));
  const unreachable = all
    .filter((node) => !node.connected)
    .map((node) => `${node.address}: ${node.connection.lastError}`);
  if (unreachable.length === 0) return good("connection", `all ${all.length} nodes are reachable`);
  const found = `${all.length - unreachable.length} of ${all.length} nodes are reachable (${withTlsAdvice(unreachable.join("; "))})`;
  const fix = certificateAdvice(found) === undefined ? "restart the unreachable nodes" : "correct the TLS settings";
  if (all.length - unreachable.length < quorum)
    return pending(broken("connection", found, `${quorum} are required; ${fix}`));
  return pending(unsafe("connection", found, `${fix}; another failure or restart may cause an outage`));
}

function checkHosts(all: readonly RedlockNode[]): Finding {
  const same = duplicateServer(all.map(({ view }) => view));
  if (same !== undefined) return broken("hosts", same, "list independent servers");
  const byHost = Map.groupBy(all, ({ address }) =>
    address.startsWith("/") ? "localhost" : address.replace(/:\d+$/, ""),
  );
  const together = [...byHost.values()].find((nodes) => nodes.length > 1);
  if (together === undefined) return good("hosts", "each node is on a separate host");
  const addresses = together.map(({ address }) => address).join(" and ");
  return unsafe("hosts", `${addresses} are on one host and would fail together`, "run each node on a separate machine");
}

function checkFormat(nodes: readonly RedlockNode[]): Finding {
  if (nodes.every(({ view }) => view.record.format === FORMAT)) return good("format", `format version ${FORMAT}`);
  const found = `format version 1; the next client migrates it to version ${FORMAT}`;
  return good("format", found, "stop the clients of the release that wrote it first");
}

function votersAmong(nodes: readonly RedlockNode[], { restartGuard }: Settings): RedlockNode[] {
  const newest = newestList(nodes.map(({ view }) => view));
  return nodes.filter(({ view }) => (restartGuard ? isVoter(view, newest) : view.connected));
}

function pending(finding: Finding): Finding {
  return { ...finding, pending: true };
}

function checkVotes(all: readonly RedlockNode[], settings: Settings): Finding {
  const { quorum, bootstrap, durableNodes } = settings;
  const views = all.map(({ view }) => view);
  const membership = membershipProblem(views, settings);
  if (membership !== undefined) {
    return pending((membership.tolerable ? unsafe : broken)("votes", membership.message, ""));
  }
  const voters = votersAmong(all, settings).length;
  const found = `${voters} of ${all.length} nodes may vote`;
  const waitSeconds = Math.ceil(quarantineMs(settings) / 1_000);
  if (voters >= quorum) {
    if (voters < views.filter(({ connected }) => connected).length) {
      const advice = `they may vote ${waitSeconds} s after a client connects; holdfast doctor --wait connects and waits`;
      return pending(unsafe("votes", `${found}; the others are new or have restarted`, advice));
    }
    const advice = "remove bootstrap: after a restart of all nodes it can admit a second holder";
    return bootstrap ? unsafe("votes", `${found}, and bootstrap is still set`, advice) : good("votes", found);
  }
  if (
    views.every(
      ({ connected, run, record }) => connected && record.run === run && (record.format === 1 || record.isIntact),
    )
  ) {
    return good("votes", "all nodes will vote after the migration");
  }
  const step = nextStep(views, { settings, isConnecting: true, reconnected: [], sawVotes: false });
  if (step.kind === "stuck") return pending(broken("votes", step.why, ""));
  if (step.kind === "keep-vote" && voters + step.nodes.length >= quorum) {
    return pending(good("votes", `${found}: durable nodes have restarted`, "they vote again when a client connects"));
  }
  const missing = views.filter(({ connected }) => !connected).map(({ address }) => address);
  if (missing.length > 0) {
    const advice = `all nodes must be reachable to start the deployment. ${REPLACE_DEAD_NODE}`;
    return pending(broken("votes", `${found}, and ${missing.join(", ")} cannot be reached`, advice));
  }
  if (views.every(({ record }) => !record.locksMayExist) && (bootstrap || durableNodes)) {
    return pending(good("votes", `${found}: they are new`, "the first connection initializes them"));
  }
  return pending(
    broken(
      "votes",
      `${found}: they are new or have restarted, and may vote ${waitSeconds} s after the first connection`,
      "if no lock is held, connect once with bootstrap=true",
    ),
  );
}

async function* checkMemory(nodes: readonly RedlockNode[], disqualify: Disqualify): AsyncIterable<Finding> {
  const full: RedlockNode[] = [];
  for (const node of nodes) {
    if (isMemoryFull(parseInfo(String(await node.command(["info", "memory"]))))) full.push(node);
  }
  if (full.length === 0) return;
  const found = `${full.map(({ address }) => address).join(", ")} cannot vote, having reached maxmemory`;
  yield disqualify(full, "memory", found, FULL_MEMORY_ADVICE);
}

async function checkWrites(nodes: readonly RedlockNode[], clock: Clock, disqualify: Disqualify): Promise<Finding> {
  const key = `${NODE_KEY}:doctor-${newRequestId(clock)}`;
  const failures = new Map<RedlockNode, string>();
  const time = (node: RedlockNode): Promise<number> =>
    timeWrite(clock, () => node.command(["eval", TEST_WRITE.source, "1", node.source.written(key)])).catch(
      (error: unknown) => (failures.set(node, `a write to ${node.address} failed: ${messageOf(error)}`), 0),
    );
  const slowestMs = Math.max(...(await Promise.all(nodes.map(time))));
  if (failures.size === 0) return good("test write", `${slowestMs.toFixed(1)} ms on the slowest node`);
  const advice = `${FAILED_WRITE_ADVICE}; if the node is only slow, raise nodeTimeoutMs`;
  return disqualify([...failures.keys()], "test write", [...failures.values()].join("; "), advice);
}

function checkGuards({ restartGuard, clockGuard }: Settings): Finding {
  if (restartGuard && clockGuard) return good("guards", "restartGuard and clockGuard are on");
  return unsafe("guards", "restartGuard or clockGuard is off", "enable both; mutual exclusion depends on them");
}

async function checkPersistence(nodes: readonly RedlockNode[], { durableNodes }: Settings): Promise<Finding> {
  if (!durableNodes)
    return good(
      "persistence",
      "optional for locks, because a restarted node waits before it votes",
      "to keep the records of scheduled jobs, enable persistence, or run `holdfast doctor --wait 2min` after each node restart",
    );
  const forgetful: string[] = [];
  const fixes = new Set<string>();
  const unverified: string[] = [];
  for (const node of nodes) {
    const info = parseInfo(String(await node.command(["info"])));
    const {
      level,
      found,
      advice = ENABLE_PERSISTENCE,
    } = await readPersistence(info, (command) => node.command(command));
    // A promoted replica looks like the same node after a restart, but may lack its latest votes.
    const hasReplicas = Number(info.get("connected_slaves")) > 0;
    if (hasReplicas || level === "delayed" || level === "none") {
      forgetful.push(node.address);
      fixes.add(hasReplicas ? "remove the replicas" : advice);
    } else if (level === "unknown") unverified.push(`${node.address}: ${found}`);
  }
  if (forgetful.length === 0) {
    if (unverified.length === 0) return good("persistence", "durableNodes is set, and the nodes persist every write");
    return unknown("persistence", unverified.join("; "), "confirm that appendfsync is always, or remove durableNodes");
  }
  return unsafe(
    "persistence",
    `durableNodes is set, but ${forgetful.join(", ")} may lose votes in a restart or failover`,
    `on those nodes, ${[...fixes].join("; ")}; or remove durableNodes`,
  );
}

async function checkRights(nodes: readonly RedlockNode[]): Promise<Finding> {
  for (const node of nodes) {
    const key = node.source.keyPrefix + LOCK_PREFIX;
    const missing = await missingPermissions(
      (command) => node.command(command),
      [
        ["get", key],
        ["set", key, ""],
        ["del", key],
        ["pttl", key],
        ["pexpire", key, "1"],
        ["hset", key, "", ""],
        ["hgetall", key],
        ["hdel", key, ""],
        ["evalsha", "", "0"],
        ["hget", key, ""],
        ["hlen", key],
        ["hexists", key, ""],
        ["hkeys", key],
        ["scan", "0"],
      ],
    );
    if (missing === undefined)
      return unknown("rights", `${node.address} cannot report permissions before Redis 7`, PERMISSIONS);
    if (missing === "") continue;
    const found = `on ${node.address} this user may not run ${missing}`;
    return broken("rights", found, PERMISSIONS);
  }
  return good("rights", "this user may run all required commands");
}

/** A message to ourselves on each node. */
async function checkMessages(nodes: readonly RedlockNode[], settings: Settings, clock: Clock): Promise<Finding> {
  const channel = newRequestId(clock).slice(0, 12);
  const told = new Set<number>();
  const arrival = Promise.withResolvers<void>();
  const released = (_: string, node: number): void => {
    if (told.add(node).size === nodes.length) arrival.resolve();
  };
  const listener = new Wakeups(channel, nodes, settings, clock, {
    isNeeded: () => false,
    released,
    expires: () => {},
    evicted: () => {},
    missed: () => {},
  });
  try {
    await listener.subscribe();
    const publish = (node: RedlockNode, prefix: string): Promise<unknown> =>
      node.command(["publish", prefix + CHANNEL_PREFIX + channel, "released|0|doctor"]);
    await Promise.allSettled(nodes.map((node) => publish(node, "").catch(() => publish(node, node.source.keyPrefix))));
    const late = clock.after(2_000, arrival.resolve);
    await arrival.promise;
    late.cancel();
    return judgeWakeups(told.size === nodes.length);
  } finally {
    listener.close();
  }
}

function checkTimes(times: RoundTrips, { nodeTimeoutMs }: Settings): Finding {
  if (times.usualMs < nodeTimeoutMs / 2) return judgeRoundTrips(times);
  const found = `the slowest node responds in ${times.usualMs.toFixed(1)} ms, and nodeTimeoutMs is ${nodeTimeoutMs}`;
  return unsafe("round trip", found, `set nodeTimeoutMs to ${Math.ceil(times.usualMs * 4)} to avoid missed votes`);
}

function checkClocks(
  nodes: readonly RedlockNode[],
  guard: ClockGuard,
  { maxClockSkewMs, clockGuard }: Settings,
  disqualify: Disqualify,
): Finding {
  const skews = nodes.map(({ address, index }) => ({ address, ms: Math.round(Math.abs(guard.skewMs(index))) }));
  const worst = skews.reduce((left, right) => (right.ms > left.ms ? right : left), { address: "", ms: 0 });
  if (worst.ms <= maxClockSkewMs) return good("clock", `the nodes' clocks are within ${worst.ms} ms of each other`);
  const found = `the clock of ${worst.address} is ${worst.ms} ms off the median, so its vote does not count`;
  const advice = "synchronize the nodes' clocks with NTP";
  const skewed = nodes.filter((_, n) => (skews[n]?.ms ?? 0) > maxClockSkewMs);
  return clockGuard ? disqualify(skewed, "clock", found, advice) : unsafe("clock", found, advice);
}
