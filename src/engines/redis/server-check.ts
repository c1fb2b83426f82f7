/** Whether the server is fit for locks, by what it says about itself. */
import { broken, type Finding, good, heed, unsafe } from "../../core/diagnostics/finding.ts";
import { parseInfo, RedisReplyError, type RedisClient, type ServerInfo } from "../../clients/redis/index.ts";

const OLDEST_VERSION = [6, 2] as const;

/** Errors: `ConfigError` for a server that is too old or a replica. Warns when the server may evict locks. */
export async function checkServer(redis: RedisClient): Promise<void> {
  for (const info of await readInfos(redis)) heed(judgeServer(info), "HOLDFAST_REDIS_EVICTION");
}

/** What each master says about itself. Nothing when the user may not run INFO. */
export async function readInfos(redis: RedisClient): Promise<ServerInfo[]> {
  try {
    return (await redis.onMasters(["info"])).map((text) => parseInfo(String(text)));
  } catch (error) {
    if (error instanceof RedisReplyError && error.code === "NOPERM") return [];
    throw error;
  }
}

/** What `connect` refuses, or warns of. */
export function judgeServer(info: ServerInfo): Finding[] {
  return [judgeVersion(info), judgeRole(info), judgeMemory(info)];
}

/** Valkey and other descendants name the Redis version that they are compatible with. */
function judgeVersion(info: ServerInfo): Finding {
  const version = info.get("redis_version") ?? "of an unknown version";
  const [major = 0, minor = 0] = version.split(".").map(Number);
  const isOld = major < OLDEST_VERSION[0] || (major === OLDEST_VERSION[0] && minor < OLDEST_VERSION[1]);
  const found = `this server is Redis ${version}`;
  if (isOld) return broken("version", found, `the redis engine needs Redis ${OLDEST_VERSION.join(".")} or newer`);
  return good("version", found);
}

function judgeRole(info: ServerInfo): Finding {
  if (info.get("role") !== "slave") return good("writes", "this server is a master");
  return broken("writes", "this Redis server is a replica, and locks need the master", "connect to the master");
}

function judgeMemory(info: ServerInfo): Finding {
  const policy = info.get("maxmemory_policy");
  const limit = Number(info.get("maxmemory") ?? 0);
  if (policy === undefined || policy === "noeviction") return good("eviction", "the server evicts no keys");
  const found = `its maxmemory-policy is ${policy}`;
  if (limit === 0)
    return good("eviction", `${found}, but it has no maxmemory`, "set noeviction before you set a limit");
  return unsafe(
    "eviction",
    `the Redis server may evict locks when its memory is full: ${found}`,
    "set it to noeviction",
  );
}
