/** Finds the index for marks without an expiry. One script updates a mark and its index, so they share a slot. */
import { isUnavailableCommand } from "../../clients/redis/errors.ts";
import { INDEX_CHECK, INDEX_PERMISSIONS } from "../../clients/redis/index-check.ts";
import type { Script } from "../../clients/redis/script.ts";
import { hashSlot } from "../../clients/redis/topology/slot.ts";

const INDEX = "holdfast:fence:index";
export const INDEX_ADVICE: string = `grant ${INDEX_PERMISSIONS} +pttl +exists +del +time and access to the keys ${INDEX}*`;

/** Returns the key of the index for the key of a mark. */
export type IndexOf = (markKey: string) => string;

/** Resolves to undefined if the server denies the use of an index. At most two round trips. */
export async function findIndex(
  run: (script: Script, keys: string[]) => Promise<unknown>,
  firstMarkKey: string,
  isCluster: boolean,
): Promise<IndexOf | undefined> {
  // The check goes to the shard of the mark, because another one may be unavailable.
  const key = `${isCluster ? indexInSlotOf(firstMarkKey) : `${INDEX}:{a}`}:check`;
  const keyInOtherSlot = `${INDEX}:{b}:check`;
  try {
    const driverPrefix = String(await run(INDEX_CHECK, [key])).slice(0, -key.length);
    const perSlot: IndexOf = (markKey) => indexInSlotOf(driverPrefix + markKey);
    // With auto-pipelining, ioredis would reject the application's commands together with a script that spans slots.
    if (isCluster) return perSlot;
    // An index per slot works on any server, so the reason for a failure does not matter.
    return await run(INDEX_CHECK, [key, keyInOtherSlot]).then<IndexOf, IndexOf>(
      () => () => INDEX,
      () => perSlot,
    );
  } catch (error) {
    if (isUnavailableCommand(error)) return undefined;
    throw error;
  }
}

function indexInSlotOf(key: string): string {
  return `${INDEX}:{${tagOf(hashSlot(key))}}`;
}

const tagsBySlot: number[] = [];
let nextTag = 0;

/** The lowest number that hashes to `slot`. Every slot has one below 110,000. */
function tagOf(slot: number): number {
  for (; tagsBySlot[slot] === undefined; nextTag++) tagsBySlot[hashSlot(String(nextTag))] ??= nextTag;
  return tagsBySlot[slot];
}
