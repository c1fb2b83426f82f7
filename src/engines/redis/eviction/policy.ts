/** What a server's `maxmemory-policy` means for locks. `connect` and `doctor` share it. */
import { evictionRemedy } from "../../../clients/redis/eviction-remedy.ts";
import { INDEX_CHECK, INDEX_PERMISSIONS } from "../../../clients/redis/index-check.ts";
import { isUnavailableCommand, type RedisClient, sendAgain, type ServerInfo } from "../../../clients/redis/index.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../../core/diagnostics/finding.ts";
import { orFencing, withCost } from "../../../core/diagnostics/remedy.ts";
import { CLEANUP_INDEX } from "../keys.ts";
import type { RedisStoreOptions } from "../options.ts";

const RISK =
  "when its memory is full Redis may evict held locks and the records of scheduled jobs, which then run again";
const POLICY_COST = "once the server is full of keys that it may not evict, it refuses writes, including a cache's";

/** Whether keys with live requests should have no expiry on this server. */
export function needsProtection(info: ServerInfo, { evictionProtection }: RedisStoreOptions): boolean {
  return evictionProtection ?? (isHidden(info) || evictsOnlyExpiringKeys(info));
}

/** Whether the server denies what the cleanup needs. An outage does not count, so it never turns the protection off. */
export function isIndexDenied(redis: RedisClient, { prefix }: RedisStoreOptions): Promise<boolean> {
  const check = () => redis.run(INDEX_CHECK, [`${prefix}${CLEANUP_INDEX}:check`], []);
  return sendAgain(check).then(() => false, isUnavailableCommand);
}

export function indexAdvice(prefix: string): string {
  return `grant ${INDEX_PERMISSIONS} and access to the keys ${prefix}${CLEANUP_INDEX}*`;
}

/** `isDenied` is the result of `isIndexDenied` if the server needs protection, and otherwise false. */
export function judgeEviction(info: ServerInfo, options: RedisStoreOptions, isDenied: boolean): Finding {
  const { evictionProtection, prefix } = options;
  if (evictionProtection === true && isDenied)
    return broken("eviction", "evictionProtection requires permissions that the user lacks", indexAdvice(prefix));
  const policy = info.get("maxmemory_policy");
  if (policy === undefined) {
    let advice = "make sure that maxmemory-policy is not an allkeys policy";
    if (isDenied) advice = `unless maxmemory-policy is noeviction, ${indexAdvice(prefix)}`;
    else if (evictionProtection === false) advice = "make sure that maxmemory-policy is noeviction";
    return unknown("eviction", "unknown: INFO is unavailable or does not report it", advice);
  }
  if (policy === "noeviction") return good("eviction", "the server does not evict keys");
  const found = `maxmemory-policy is ${policy}`;
  const isVolatile = evictsOnlyExpiringKeys(info);
  if (isVolatile && evictionProtection !== false && !isDenied) {
    return good("eviction", `${found}, and held locks have no expiry, so Redis does not evict them`);
  }
  if (info.get("maxmemory") === "0")
    return good(
      "eviction",
      `${found}, but maxmemory is not set`,
      withCost("set noeviction before setting a limit", POLICY_COST),
    );
  const protect = isDenied ? indexAdvice(prefix) : "remove evictionProtection=false";
  const remedy = isVolatile ? `set it to noeviction, or ${protect}` : evictionRemedy(policy);
  return unsafe("eviction", `${found}, so ${RISK}`, orFencing(withCost(remedy, POLICY_COST)));
}

export function isHidden(info: ServerInfo): boolean {
  return !info.has("maxmemory_policy");
}

export function evictsOnlyExpiringKeys(info: ServerInfo): boolean {
  return info.get("maxmemory_policy")?.startsWith("volatile-") === true;
}
