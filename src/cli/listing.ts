/** Reads locks for display. */
import { EVICTION_NOTES, NOTE_TIMEOUT_MS, noteLabel } from "../core/contract/eviction-notes.ts";
import type { LockInfo, LockManager, QueryFilter } from "../index.ts";
import { systemClock } from "../runtime/clock.ts";
import { withTimeout } from "../runtime/timeouts.ts";

export interface ListedLock extends LockInfo {
  /**
   * "evicted": the name is reserved while its evicted holder stops. "kept": it is reserved for another reason, such as
   * --at-least or an ownership transfer.
   */
  readonly state: "pending" | "held" | "evicted" | "kept";
}

/** Sorted by name, then holders before waiters, and waiters in queue order. */
export async function listLocks(locks: LockManager, filter: QueryFilter): Promise<ListedLock[]> {
  const { held, pending } = await locks.query(filter);
  const notes = held.some(({ isReleased }) => isReleased) ? await readNotes(locks) : [];
  const evictions = new Set(notes.map(({ label }) => label));
  const stateOf = ({ name, token, isReleased }: LockInfo): ListedLock["state"] => {
    if (token === null) return "pending";
    if (!isReleased) return "held";
    return evictions.has(noteLabel(name, token)) ? "evicted" : "kept";
  };
  const listed = [...held, ...pending].map((info) => ({ ...info, state: stateOf(info) }));
  // The sort is stable.
  return listed.sort((left, right) => (left.name < right.name ? -1 : Number(left.name > right.name)));
}

/** Empty if the notes cannot be read, as for an account that is confined to other names, or while their shard is down. */
async function readNotes(locks: LockManager): Promise<readonly LockInfo[]> {
  const notes = locks.query({ name: EVICTION_NOTES }).then(({ held }) => held);
  return await withTimeout(systemClock, NOTE_TIMEOUT_MS, notes, () => new Error("timeout")).catch(() => []);
}
