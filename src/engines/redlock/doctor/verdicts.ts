/** The judgments of `holdfast doctor` for Redlock, as pure functions of what it has read from the nodes. */
import { type ServerInfo, withTlsAdvice } from "../../../clients/redis/index.ts";
import { mayHaveAbsentReplicas } from "../../../clients/redis/doctor/server-state.ts";
import { ENABLE_PERSISTENCE, type Persistence } from "../../../clients/redis/doctor/persistence.ts";
import { certificateAdvice } from "../../../config/tls.ts";
import { judgeRoundTrips, type RoundTrips } from "../../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../../core/diagnostics/finding.ts";
import { FLUSH_COST, orFencing, withCost } from "../../../core/diagnostics/remedy.ts";
import { withSurvival } from "../../../core/diagnostics/survival.ts";
import { nextStep, REPLACE_DEAD_NODE } from "../admission/admission-rule.ts";
import { duplicateServer, membershipProblem } from "../membership/membership-check.ts";
import { isVoter, newestList, type NodeView } from "../membership/node-view.ts";
import { quarantineMs, type Settings } from "../options.ts";
import { FORMAT } from "../scripts.ts";

const QUARANTINE_COST = "after a majority of the nodes restarts, no lock is granted until their quarantine ends";
const REMOVE_BOOTSTRAP = withCost(
  "remove bootstrap: after a restart of all nodes it can admit a second holder",
  QUARANTINE_COST,
);

export const FLUSH_WARNING: Finding = good(
  "database",
  "FLUSHDB and FLUSHALL delete a node's votes and job records",
  "if the nodes also serve a cache, give locks a separate database, or separate servers if anything runs FLUSHALL",
);

export interface UnreachableNode {
  readonly address: string;
  readonly error: string;
  /** Set if the server responds, but cannot be a node. */
  readonly problem: string | undefined;
}

export interface NodeFacts {
  readonly address: string;
  readonly info: ServerInfo;
  /** Read only with `durableNodes`. */
  readonly persistence: Persistence | undefined;
  /** Whether the node is given as a Sentinel client. */
  readonly hasSentinels: boolean;
}

export function judgeConnections(unreachable: readonly UnreachableNode[], { nodes, quorum }: Settings): Finding {
  const problem = unreachable.find((node) => node.problem !== undefined)?.problem;
  if (problem !== undefined)
    return pending(broken("connection", problem, "clients cannot connect until this is fixed"));
  if (unreachable.length === 0) return good("connection", `all ${nodes} nodes are reachable`);
  const errors = unreachable.map(({ address, error }) => `${address}: ${error}`).join("; ");
  const found = `${nodes - unreachable.length} of ${nodes} nodes are reachable (${withTlsAdvice(errors)})`;
  const fix = certificateAdvice(found) === undefined ? "restart the unreachable nodes" : "correct the TLS settings";
  if (nodes - unreachable.length < quorum)
    return pending(broken("connection", found, `${quorum} are required; ${fix}`));
  return pending(unsafe("connection", found, `${fix}; another failure or restart may cause an outage`));
}

export function judgeHosts(views: readonly NodeView[]): Finding {
  const same = duplicateServer(views);
  if (same !== undefined) return broken("hosts", same, "list independent servers");
  const byHost = Map.groupBy(views, ({ address }) =>
    address.startsWith("/") ? "localhost" : address.replace(/:\d+$/, ""),
  );
  const together = [...byHost.values()].find((nodes) => nodes.length > 1);
  if (together === undefined) return good("hosts", "each node has a different host name or IP address");
  const addresses = together.map(({ address }) => address).join(" and ");
  const found = `${addresses} are on one host and would fail together`;
  return withSurvival(
    unsafe(
      "hosts",
      found,
      withCost(
        "run each node on a separate machine",
        `${views.length} machines, and a network round trip per operation`,
      ),
    ),
    { failover: "unknown" },
  );
}

export function judgeFormat(views: readonly NodeView[]): Finding {
  if (views.every(({ connected, record }) => !connected || record.format === FORMAT))
    return good("format", `format version ${FORMAT}`);
  const found = `format version 1; the next client migrates it to version ${FORMAT}`;
  return good("format", found, "stop the clients of the release that wrote it first");
}

export function mayVote(view: NodeView, views: readonly NodeView[], { restartGuard }: Settings): boolean {
  return restartGuard ? isVoter(view, newestList(views)) : view.connected;
}

export function pending(finding: Finding): Finding {
  return { ...finding, pending: true };
}

export function judgeVotes(views: readonly NodeView[], settings: Settings): Finding {
  const { quorum, bootstrap, durableNodes } = settings;
  const membership = membershipProblem(views, settings);
  if (membership !== undefined) {
    return pending((membership.tolerable ? unsafe : broken)("votes", membership.message, ""));
  }
  const voters = views.filter((view) => mayVote(view, views, settings)).length;
  const found = `${voters} of ${views.length} nodes may vote`;
  const waitSeconds = Math.ceil(quarantineMs(settings) / 1_000);
  if (voters >= quorum) {
    if (voters < views.filter(({ connected }) => connected).length) {
      const advice = `they may vote ${waitSeconds} s after a client connects; holdfast doctor --wait connects and waits`;
      return pending(unsafe("votes", `${found}; the others are new or have restarted`, advice));
    }
    if (!bootstrap) return good("votes", found);
    return withSurvival(unsafe("votes", `${found}, and bootstrap is still set`, REMOVE_BOOTSTRAP), { restart: "no" });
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
    const advice = "the first connection initializes them";
    if (!bootstrap) return pending(good("votes", `${found}: they are new`, advice));
    // Nodes that have restarted without their data look new too.
    const doubt = `${found}: they look new, and bootstrap declares that no lock is held`;
    return pending(withSurvival(unknown("votes", doubt, `${advice}; then ${REMOVE_BOOTSTRAP}`), { restart: "no" }));
  }
  return pending(
    broken(
      "votes",
      `${found}: they are new or have restarted, and may vote ${waitSeconds} s after the first connection`,
      "if no lock is held, connect once with bootstrap=true",
    ),
  );
}

export function judgeTimes(times: RoundTrips, { nodeTimeoutMs }: Settings): Finding {
  if (times.usualMs < nodeTimeoutMs / 2) return judgeRoundTrips(times, true, { ms: nodeTimeoutMs });
  const found = `the slowest node responds in ${times.usualMs.toFixed(1)} ms, and nodeTimeoutMs is ${nodeTimeoutMs}`;
  const advice = `set nodeTimeoutMs to ${Math.ceil(times.usualMs * 4)} to avoid missed votes`;
  return unsafe(
    "round trip",
    found,
    withCost(advice, "a node that does not respond can delay a request for that long"),
  );
}

export function judgeGuards({ restartGuard, clockGuard }: Settings): Finding {
  if (restartGuard && clockGuard) return good("guards", "restartGuard and clockGuard are on");
  const finding = unsafe(
    "guards",
    "restartGuard or clockGuard is off",
    withCost(
      "enable both; mutual exclusion depends on them",
      `a node with a wrong clock cannot vote, and ${QUARANTINE_COST}`,
    ),
  );
  return restartGuard ? finding : withSurvival(finding, { restart: "no", failover: "unknown" });
}

export function judgePersistence(nodes: readonly NodeFacts[], { durableNodes }: Settings): Finding {
  if (!durableNodes) {
    const finding = good(
      "persistence",
      "optional for locks, because a restarted node waits before it votes; if a majority restarts, holders lose their locks before any is granted again",
      withCost(
        "to keep the records of scheduled jobs, enable persistence, or run `holdfast doctor --wait 2min` after each node restart",
        "disk writes on every node, or slower rolling restarts",
      ),
    );
    const keptOnlyIf = { restart: "a majority of the nodes keeps running" };
    return withSurvival({ ...finding, keptOnlyIf }, { restart: "yes" });
  }
  const volatile = nodes.filter(({ persistence }) => persistence?.level === "delayed" || persistence?.level === "none");
  const unverified = nodes.filter(({ persistence }) => persistence?.level !== "durable");
  // A promoted replica looks like the same node after a restart, but may lack its latest votes.
  const replicated = nodes.filter(({ info }) => Number(info.get("connected_slaves")) > 0);
  const restart = volatile.length > 0 ? "no" : unverified.length > 0 ? "unknown" : "yes";
  const forgetful = [...new Set([...volatile, ...replicated])];
  if (forgetful.length > 0) {
    const fixes = new Set(volatile.map(({ persistence }) => persistence?.advice ?? ENABLE_PERSISTENCE));
    if (replicated.length > 0) fixes.add("remove the replicas");
    const finding = unsafe(
      "persistence",
      `durableNodes is set, but ${addressesOf(forgetful)} may lose votes in a restart or failover`,
      orFencing(
        withCost(
          `on those nodes, ${[...fixes].join("; ")}; or remove durableNodes`,
          `with durableNodes, ${FLUSH_COST}; without it, ${QUARANTINE_COST}`,
        ),
      ),
    );
    return withSurvival(finding, { restart, ...(replicated.length > 0 && { failover: "no" }) });
  }
  if (unverified.length === 0)
    return withSurvival(good("persistence", "durableNodes is set, and the nodes persist every write"), { restart });
  const found = unverified.map(({ address, persistence }) => `${address}: ${persistence?.found}`).join("; ");
  const advice = "grant +config|get, confirm that appendfsync is always, or remove durableNodes";
  return withSurvival(unknown("persistence", found, withCost(advice, `without it, ${QUARANTINE_COST}`)), { restart });
}

/**
 * A promoted replica is checked and quarantined like a new node, so its settings do not matter. That is not enough with
 * `durableNodes`, or if a majority can be replaced while the former servers keep serving their clients.
 */
export function judgeFailover(nodes: readonly NodeFacts[], settings: Settings): Finding {
  const { quorum, durableNodes } = settings;
  const replaceable = nodes.filter(
    ({ info, hasSentinels }) => hasSentinels || info.get("connected_slaves") !== "0" || mayHaveAbsentReplicas(info),
  );
  if (replaceable.length < (durableNodes ? 1 : quorum)) {
    const found = `a lock needs ${quorum} of ${settings.nodes} nodes, and no known replica can take over enough votes to grant it twice`;
    return withSurvival(good("failover", found), { failover: "yes" });
  }
  const advice = durableNodes
    ? "make sure that no replica is ever promoted, or remove durableNodes"
    : "remove the replicas, or make sure that a failover stops the former server";
  const found = `${addressesOf(replaceable)} may fail over to replicas`;
  const cost = "without a failover, a failed node has no vote until it is restarted or replaced";
  return withSurvival(unknown("failover", found, orFencing(withCost(advice, cost))), { failover: "unknown" });
}

export function addressesOf(nodes: readonly { readonly address: string }[]): string {
  return nodes.map(({ address }) => address).join(", ");
}
