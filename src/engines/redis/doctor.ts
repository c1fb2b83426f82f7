/** The checks of `holdfast doctor` for Redis. They leave no key behind. */
import { isUnavailableCommand, type RedisClient, replyCode, type ServerInfo } from "../../clients/redis/index.ts";
import { FULL_MEMORY_ADVICE, isMemoryFull } from "../../clients/redis/info.ts";
import { ENABLE_PERSISTENCE, readPersistence } from "../../clients/redis/persistence.ts";
import { missingPermissions } from "../../clients/redis/permissions.ts";
import { FAILED_WRITE_ADVICE, TEST_WRITE, timeWrite } from "../../clients/redis/test-write.ts";
import { newRequestId } from "../../core/contract/name.ts";
import {
  checkClock,
  examine,
  judgeRoundTrips,
  judgeWakeups,
  measure,
  checkWakeups,
} from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../core/diagnostics/finding.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { toEngineError } from "./errors.ts";
import { isIndexDenied, judgeEviction, needsProtection } from "./eviction/policy.ts";
import { keyOf } from "./keys.ts";
import { checkServer, judgeMaster, notReported } from "./server-check.ts";
import type { RedisStoreOptions } from "./options.ts";
import { wakeupAdvice, Wakeups } from "./wakeups.ts";

/** Two thirds of the default lease, which is what a holder has left when it renews. */
const MAX_PAUSE_MS = 20_000;
/** Enough to find a key on a Cluster master that has a single slot. */
const MAX_TEST_KEYS = 200_000;
const LAG_ADVICE = "check the replicas and their network; raise replicaTimeoutMs if they are only slow";

export function diagnose(options: RedisStoreOptions): Promise<readonly Finding[]> {
  return examine(options.clock, check(options), toEngineError);
}

async function* check(options: RedisStoreOptions): AsyncIterable<Finding> {
  const { clock, minReplicas, prefix } = options;
  const redis = await options.connect();
  try {
    await redis.connect();
    const { masters, findings, isSharded } = await checkServer(redis, prefix);
    yield good(
      "connection",
      `connected through ${redis.library === "builtin" ? "the built-in client" : redis.library}`,
    );
    const { sentinels } = redis;
    const server = [...findings];
    for (const { address, info } of masters) {
      const found = [
        ...judgeMaster(info),
        judgeEviction(info, options, needsProtection(info, options) && (await isIndexDenied(redis, options, [info]))),
        await judgePersistence(redis, address, info),
        judgeReplicas(info, minReplicas, sentinels?.replicas ?? 0),
      ];
      if (isMemoryFull(info)) found.push(broken("memory", "the server has reached maxmemory", FULL_MEMORY_ADVICE));
      server.push(...found);
      yield* masters.length === 1
        ? found
        : found.map((each) => ({ ...each, found: `master ${address}: ${each.found}` }));
    }
    yield* findings;
    if (sentinels !== undefined) yield judgeFailoverTimeout(sentinels.failoverTimeoutMs);
    const permissions = await judgePermissions(redis, options, isSharded);
    yield permissions;
    yield await judgeChannel(redis, options);
    yield await checkClock(clock, () => readClock(redis)).catch(unknownIfDenied("clock"));
    yield await measure(clock, () => redis.command(["ping"])).then(judgeRoundTrips, unknownIfDenied("round trip"));
    if (![...server, permissions].some(({ verdict }) => verdict === "broken")) yield await judgeWrites(redis, options);
  } finally {
    await redis.close();
  }
}

function unknownIfDenied(subject: string): (error: Error) => Finding {
  return (error) => {
    if (isUnavailableCommand(error)) return unknown(subject, `unknown: ${error.message}`);
    throw error;
  };
}

async function judgePersistence(redis: RedisClient, address: string, info: ServerInfo): Promise<Finding> {
  const { level, found, advice } = await readPersistence(info, (command) => redis.serverCommand(command, address));
  if (level === "durable") return good("persistence", found);
  return (level === "unknown" ? unknown : unsafe)("persistence", found, advice ?? ENABLE_PERSISTENCE);
}

/** `monitored`: the number of replicas that Sentinels could promote, whether they are connected or not. */
export function judgeReplicas(info: ServerInfo, minReplicas: number, monitored: number): Finding {
  if (!info.has("connected_slaves")) return notReported("replicas");
  const connected = Number(info.get("connected_slaves"));
  const replicas = monitored > connected ? monitored : connected;
  const found = `${connected}${replicas > connected ? ` of ${replicas}` : ""} connected, minReplicas is ${minReplicas}`;
  if (connected < minReplicas)
    return broken("replicas", found, "start the replicas or lower minReplicas; no grant can be confirmed until then");
  if (replicas > 0 && minReplicas === 0)
    return unsafe("replicas", `${found}, so a failover can lose a granted lock`, "add minReplicas=1 to the URL");
  if (replicas > minReplicas) {
    const advice = "make sure that a failover promotes the most up-to-date replica, or raise minReplicas";
    return unknown("replicas", `${found}, so a failover to a replica that lags can lose a granted lock`, advice);
  }
  const mayHaveOthers = info.get("role") === "master" && info.get("repl_backlog_active") === "1";
  if (replicas > 0 || !mayHaveOthers) return good("replicas", found);
  const advice = "a failover to a disconnected replica loses locks; if there is one, reconnect it and set minReplicas";
  return unknown("replicas", `${found}, but the server has used replication recently`, advice);
}

/** Operations pause during a promotion, and a stalled one ends only at this timeout. */
export function judgeFailoverTimeout(timeoutMs: number): Finding {
  const advice = `set it below two thirds of ttlMs on every Sentinel, which is ${MAX_PAUSE_MS} ms for the default lease`;
  if (Number.isNaN(timeoutMs)) return unknown("failover", "unknown: failover-timeout could not be read", advice);
  const found = `Sentinel's failover-timeout is ${timeoutMs} ms`;
  if (timeoutMs < MAX_PAUSE_MS) return good("failover", found);
  return unsafe("failover", `${found}, so holders lose their locks if a promotion stalls`, advice);
}

/** Writes to every master as a request would, and reports the first failure or the slowest write. */
async function judgeWrites(redis: RedisClient, options: RedisStoreOptions): Promise<Finding> {
  const { clock, prefix, minReplicas: replicas, replicaTimeoutMs: waitMs } = options;
  const name = `doctor-${newRequestId(clock)}`;
  const keys = new Map<string, string>();
  for (let n = 0; n < MAX_TEST_KEYS && keys.size < redis.masters().length; n++) {
    const key = keyOf(prefix, `${name}-${n}`);
    keys.set(redis.masterOf(key), key);
  }
  const write = async (key: string): Promise<unknown> => {
    if (replicas === 0) return await redis.run(TEST_WRITE, [key], []);
    const written = await redis.runReplicated(TEST_WRITE, [key], [], { replicas, waitMs });
    if (written.replicas >= replicas) return written.reply;
    throw new EngineUnavailableError(`${written.replicas} of ${replicas} replicas acknowledged it within ${waitMs} ms`);
  };
  let slowestMs = 0;
  for (const [address, key] of keys) {
    try {
      slowestMs = Math.max(slowestMs, await timeWrite(clock, () => write(key)));
    } catch (error) {
      const found = `a write${address === "" ? "" : ` to ${address}`} failed: ${toEngineError(error).message}`;
      if (isUnavailableCommand(error) || replyCode(error) === "MOVED") return unknown("test write", found);
      const lags = error instanceof EngineUnavailableError || replyCode(error) === "NOREPLICAS";
      return broken("test write", found, lags ? LAG_ADVICE : FAILED_WRITE_ADVICE);
    }
  }
  const found = `${slowestMs.toFixed(1)} ms${replicas > 0 ? ", including replication" : ""}`;
  return good("test write", found, replicas > 0 && slowestMs > waitMs / 2 ? LAG_ADVICE : "");
}

async function judgePermissions(
  redis: RedisClient,
  { prefix, minReplicas }: RedisStoreOptions,
  isSharded: boolean,
): Promise<Finding> {
  const key = redis.keyPrefix + keyOf(prefix, "doctor");
  const missing = await missingPermissions(
    (command) => redis.serverCommand(command),
    [
      ["exists", key],
      ["mget", key],
      ["set", key, ""],
      ["del", key],
      ["pexpire", key, "1"],
      ["pttl", key],
      ["hget", key, ""],
      ["hset", key, "", ""],
      ["hdel", key, ""],
      ["hgetall", key],
      ["scan", "0"],
      ...(isSharded ? [["restore", key, "0", ""] as const] : []),
      ...(minReplicas > 0 ? [["wait", "1", "1"] as const] : []),
    ],
  ).catch(() => undefined);
  if (missing === undefined)
    return unknown("rights", "unknown: the server cannot report permissions, which requires Redis 7");
  if (missing === "") return good("rights", "the user may run all required commands");
  const found = `the user may not run ${missing} on ${prefix}*`;
  if (missing.split(" ").every((command) => command === "scan" || command === "restore")) {
    return good("rights", found, "listing locks requires SCAN, and queueing during resharding requires RESTORE");
  }
  return broken("rights", found, "grant the permissions listed in docs/engines/redis.md");
}

async function judgeChannel(redis: RedisClient, options: RedisStoreOptions): Promise<Finding> {
  let notify = (): void => {};
  const listener = new Wakeups(options, { granted: () => {}, check: () => notify(), checkAll: () => {} });
  await listener.open(redis);
  if (listener.obstacle !== undefined) return judgeWakeups(false, wakeupAdvice(options.prefix));
  return await checkWakeups(options.clock, (arrived) => {
    notify = arrived;
    return redis.command(["publish", listener.channel, "c"]);
  });
}

async function readClock(redis: RedisClient): Promise<number> {
  const [seconds, micros] = (await redis.serverCommand(["time"])) as readonly unknown[];
  return Number(seconds) * 1_000 + Number(micros) / 1_000;
}
