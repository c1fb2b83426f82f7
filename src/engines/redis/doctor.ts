/** What `holdfast doctor` finds on Redis. Writes no key: rights are asked for, and the one message published is to ourselves. */
import { clockDifference, examine, judgeRoundTrips, measure, wakeups } from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import { missingRights, type RedisClient, type ServerInfo } from "../../clients/redis/index.ts";
import { toEngineError } from "./errors.ts";
import { keyOf } from "./keys.ts";
import { judgeServer, readInfos } from "./server-check.ts";
import type { RedisStoreOptions } from "./store.ts";

/** `channel`: a wake-up channel of our own. */
export function diagnose(options: RedisStoreOptions, channel: string): Promise<readonly Finding[]> {
  return examine(options.clock, look(options, channel), toEngineError);
}

async function* look(options: RedisStoreOptions, channel: string): AsyncIterable<Finding> {
  const { clock, minReplicas } = options;
  const redis = await options.connect();
  try {
    await redis.connect();
    yield good("connection", `the server answers, through ${redis.library}`);
    yield* await judgeMasters(redis, minReplicas);
    yield await judgeRights(redis, options, channel);
    yield await wakeups(clock, (arrived) => sendToSelf(redis, channel, arrived));
    yield await clockDifference(clock, () => readClock(redis));
    yield judgeRoundTrips(await measure(clock, () => redis.command(["ping"])));
  } finally {
    await redis.close();
  }
}

async function judgeMasters(redis: RedisClient, minReplicas: number): Promise<Finding[]> {
  const infos = await readInfos(redis);
  if (infos.length === 0) {
    return [unsafe("settings", "this user may not run INFO, so nobody knows how the server is set", "allow it +info")];
  }
  const flushes = await readFlushes(redis);
  return infos.flatMap((info, master) => {
    const found = [...judgeServer(info), judgePersistence(info, flushes[master]), judgeReplicas(info, minReplicas)];
    // In a Cluster: which of them.
    return infos.length === 1
      ? found
      : found.map((each) => ({ ...each, found: `master on port ${info.get("tcp_port")}: ${each.found}` }));
  });
}

/** `appendfsync` of each master; empty where the user, or who runs the server for others, does not allow the question. */
async function readFlushes(redis: RedisClient): Promise<string[]> {
  try {
    return (await redis.onMasters(["config", "get", "appendfsync"])).map((reply) =>
      String(Object.values(reply ?? {}).at(-1)),
    );
  } catch {
    return [];
  }
}

function judgePersistence(info: ServerInfo, flushes: string | undefined): Finding {
  if (info.get("aof_enabled") !== "1") {
    return unsafe(
      "persistence",
      "the server keeps no append-only file: when it restarts, held locks are forgotten and others get them",
      "set appendonly yes and appendfsync always",
    );
  }
  if (flushes === "always") return good("persistence", "append-only file, flushed before each answer");
  if (flushes === undefined) {
    return good(
      "persistence",
      "append-only file; this user may not see how often it is flushed",
      "set appendfsync always",
    );
  }
  return unsafe(
    "persistence",
    `append-only file with appendfsync ${flushes}: a crash of its machine forgets the latest locks`,
    "set appendfsync always",
  );
}

function judgeReplicas(info: ServerInfo, minReplicas: number): Finding {
  const replicas = Number(info.get("connected_slaves") ?? 0);
  const found = `${replicas} connected, minReplicas is ${minReplicas}`;
  if (replicas < minReplicas) {
    return broken("replicas", found, "no lock can be confirmed: start the replicas, or lower minReplicas");
  }
  if (replicas > 0 && minReplicas === 0) {
    return unsafe(
      "replicas",
      `${found}: a failover forgets locks that no replica has yet`,
      "add minReplicas=1 to the URL",
    );
  }
  return good("replicas", found);
}

async function judgeRights(
  redis: RedisClient,
  { prefix, minReplicas }: RedisStoreOptions,
  channel: string,
): Promise<Finding> {
  const key = redis.keyPrefix + keyOf(prefix, "doctor");
  const missing = await missingRights(
    (command) => redis.command(command, { key }),
    [
      ["time"],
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
      ...(redis.cluster ? [["restore", key, "0", ""] as const] : []),
      ["publish", channel, ""],
      ...(minReplicas > 0 ? [["wait", "1", "1"] as const] : []),
    ],
  );
  if (missing === undefined) return good("rights", "this server is too old to tell what its users may do");
  if (missing === "") return good("rights", "this user may run all commands that locks need");
  const found = `this user may not run ${missing} on ${prefix}*`;
  return broken("rights", found, "docs/engines/redis.md has the least privileges");
}

async function sendToSelf(redis: RedisClient, channel: string, arrived: () => void): Promise<void> {
  await redis.subscribe(channel, { message: arrived, subscribed: () => {} });
  await redis.command(["publish", channel, "doctor"]);
}

async function readClock(redis: RedisClient): Promise<number> {
  const [seconds, micros] = (await redis.command(["time"])) as readonly unknown[];
  return Number(seconds) * 1_000 + Number(micros) / 1_000;
}
