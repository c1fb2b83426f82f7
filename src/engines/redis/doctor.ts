/** The checks of `holdfast doctor` for Redis. They write no key. */
import { isUnavailableCommand, type RedisClient, type ServerInfo } from "../../clients/redis/index.ts";
import { FULL_MEMORY_ADVICE, isMemoryFull } from "../../clients/redis/info.ts";
import { readPersistence } from "../../clients/redis/persistence.ts";
import { missingPermissions } from "../../clients/redis/permissions.ts";
import {
  checkClock,
  examine,
  judgeRoundTrips,
  judgeWakeups,
  measure,
  checkWakeups,
} from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../core/diagnostics/finding.ts";
import { toEngineError } from "./errors.ts";
import { keyOf } from "./keys.ts";
import { checkServer, judgeMaster, notReported } from "./server-check.ts";
import type { RedisStoreOptions } from "./options.ts";
import { wakeupAdvice, Wakeups } from "./wakeups.ts";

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
    for (const { address, info } of masters) {
      const found = [
        ...judgeMaster(info),
        await judgePersistence(redis, address, info),
        judgeReplicas(info, minReplicas),
      ];
      if (isMemoryFull(info)) found.push(broken("memory", "the server has reached maxmemory", FULL_MEMORY_ADVICE));
      yield* masters.length === 1
        ? found
        : found.map((each) => ({ ...each, found: `master ${address}: ${each.found}` }));
    }
    yield* findings;
    yield await judgePermissions(redis, options, isSharded);
    yield await judgeChannel(redis, options);
    yield await checkClock(clock, () => readClock(redis)).catch(unknownIfDenied("clock"));
    yield await measure(clock, () => redis.command(["ping"])).then(judgeRoundTrips, unknownIfDenied("round trip"));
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
  const { level, found } = await readPersistence(info, (command) => redis.serverCommand(command, address));
  if (level === "durable") return good("persistence", found);
  return (level === "unknown" ? unknown : unsafe)("persistence", found, "set appendonly yes and appendfsync always");
}

function judgeReplicas(info: ServerInfo, minReplicas: number): Finding {
  if (!info.has("connected_slaves")) return notReported("replicas");
  const replicas = Number(info.get("connected_slaves"));
  const found = `${replicas} connected, minReplicas is ${minReplicas}`;
  if (replicas < minReplicas)
    return broken("replicas", found, "start the replicas or lower minReplicas; no grant can be confirmed until then");
  if (replicas === 0 || minReplicas > 0) return good("replicas", found);
  return unsafe("replicas", `${found}, so a failover can lose a granted lock`, "add minReplicas=1 to the URL");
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
