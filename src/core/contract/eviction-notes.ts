/**
 * A store reserves the name of an evicted holder exactly as for a minimum hold or a transfer, so it cannot tell them apart.
 * The client that evicts therefore leaves a note for listings: a released shared hold of `EVICTION_NOTES`, which its minimum
 * hold keeps for the grace period. This is a stored format.
 */
import { MAX_LABEL_LENGTH } from "./client.ts";
import { JOB_RECORD_PREFIX } from "./markers.ts";

/** The prefix hides the notes from listings, and exempts them from a recovery pause. */
export const EVICTION_NOTES: string = `${JOB_RECORD_PREFIX}evictions`;

/** A note is optional, so it must not hold up an eviction or a listing for longer than this. */
export const NOTE_TIMEOUT_MS = 1_000;

/** The label of the note for the holder of `name` with `token`. */
export function noteLabel(name: string, token: bigint): string {
  return `${token} ${name}`.slice(0, MAX_LABEL_LENGTH).toWellFormed();
}
