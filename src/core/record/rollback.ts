/** Recognizes a record that was deleted or replaced by an older copy while it was in use. */
import type { Deadline, LockRecord } from "./format.ts";

export interface Rollback {
  /** The last state that this connection saw before. Its holders have lost their locks, but may not know that yet. */
  readonly lost: LockRecord;
  /** Monotonic. */
  readonly noticedAtMs: number;
}

const STOP_MS = 2_000;
/** An operator may have deleted the record to be rid of a dead holder with a long lease. */
const MAX_GRACE_MS = 30_000;

/** `current` must have been read after `known` was committed. */
export function hasGoneBack(known: LockRecord, current: LockRecord): boolean {
  return current.created !== known.created || current.writes < known.writes || current.lastToken < known.lastToken;
}

/** How long a lost holder's lock stays reserved. Without a notification, it learns of the loss at its next renewal. */
export function rollbackGraceMs({ durationMs }: Deadline): number {
  return Math.min(durationMs / 3 + STOP_MS, durationMs, MAX_GRACE_MS);
}
