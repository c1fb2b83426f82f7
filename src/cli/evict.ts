/**
 * `holdfast evict NAME TOKEN`: revokes a lock. The token identifies the holder, so its successor is never evicted by
 * mistake.
 */
import { type Arguments, readName, readToken } from "./arguments.ts";
import { describeMs } from "./duration.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { listLocks } from "./listing.ts";
import { printJson, printMessage } from "./output.ts";
import { chooseStore, withLocks } from "./store.ts";

export async function evict(given: Arguments): Promise<number> {
  const name = readName(given, 2);
  const token = readToken(given);
  const store = chooseStore(given, process.env);
  const result = await withLocks(store, async (locks) => {
    const isForced = given.has("force");
    const holder = isForced ? undefined : (await listLocks(locks, { name })).find((each) => each.token === token);
    if (holder?.isReleased === false && !locks.traits.minHold) {
      throw new Failure(
        EXIT.usage,
        `the ${locks.traits.engine} engine cannot reserve ${name} while its holder stops, so the next holder could overlap with it. Add --force to accept that.`,
      );
    }
    const graceMs = holder?.isReleased === false ? (holder.remainingMs ?? 0) : 0;
    if (!(await locks.evict(name, token, isForced ? { graceMs: 0 } : {}))) return undefined;
    if (holder?.state === "evicted")
      return `the holder of ${name} with token ${token} was already evicted; the next holder no longer waits for it to stop`;
    if (holder?.state === "kept") return `ended the reservation of ${name} with token ${token}`;
    const next = graceMs > 0 ? `; the next holder starts once it has stopped, within ${describeMs(graceMs)}` : "";
    return `evicted the holder of ${name} with token ${token}${next}`;
  });
  if (given.has("json")) await printJson(result === undefined ? [] : [{ name, token: String(token) }]);
  if (result === undefined) throw new Failure(EXIT.failure, `${name} is not held with token ${token}`);
  if (!given.has("json")) await printMessage(result);
  return EXIT.ok;
}
