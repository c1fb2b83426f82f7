/**
 * Decides who waits when several clients want to write one record. A swap succeeds only if no other write falls between
 * it and its read, so the store has no priorities of its own. Safety does not depend on this file.
 */
import type { Deadlines } from "./deadlines.ts";
import { type ActiveEntry, isHeld, isWaiting, type LockRecord } from "./format.ts";
import type { Lane } from "./lanes.ts";

/**
 * Leases are renewed after a third. One that is older than this belongs to a client that is losing its swaps, or dead.
 */
export const OVERDUE_SHARE = 0.4;
/** A holder whose lease is older than this precedes even the renewals and releases of other holders. */
const ENDANGERED_SHARE = 0.5;
/** A client needs three round trips to learn of a conflict, read and swap. The fourth allows for a wrong estimate. */
const GAP_ROUND_TRIPS = 4;
/** One for the grant and its wake-up, and one for the renewal. */
const FIRST_RENEWAL_ROUND_TRIPS = 2;
/** An overdue client may be dead, so it gets gaps only during a window, which recurs after this share of its lease. */
const WINDOW_PERIOD_SHARE = 0.2;
const MIN_WINDOW_MS = 2_000;
const GAPS_PER_WINDOW = 2;
/** With fewer writes than this per gap, gaps occur anyway. */
const BUSY_WRITES_PER_GAP = 0.4;
/**
 * The same for an overdue waiter, which is usually dead or covered. Gaps for it would keep new requests out of a queue
 * that is merely moving, so they begin only at half of the writes that the record accepts.
 */
const CROWDED_WRITES_PER_GAP = 2;
/** A few conflicts are normal, and are retried at once. */
export const CONFLICTS_BEFORE_BACKOFF = 3;
const MAX_BACKOFF_ROUND_TRIPS = 4;
/** Hundreds of clients may join a queue at the same time, and only one succeeds per round trip. */
const MAX_JOIN_BACKOFF_ROUND_TRIPS = 40;
const MAX_BACKOFF_MS = 8_000;

/** Holders do not back off, and leave gaps only for an endangered holder. */
export function isHolderLane(lane: Lane): boolean {
  return lane === "renewal" || lane === "release";
}

/**
 * How long `record` must have been unchanged before `connection` may write it. While a lease is overdue, less urgent
 * writers leave a gap after every write, in which its owner has no competition.
 */
export function gapMs(record: LockRecord, connection: string, lane: Lane, deadlines: Deadlines): number {
  const isOwn = ({ owner }: ActiveEntry): boolean => owner.connection === connection;
  const olderThan = (share: number, entries: readonly ActiveEntry[]): ActiveEntry[] =>
    entries.filter(({ lease }) => deadlines.ageMs(lease) > share * lease.durationMs && deadlines.leftMs(lease) > 0);
  const gapFor = (overdue: readonly ActiveEntry[], minWritesPerGap: number): number => {
    const others = overdue.filter((entry) => !isOwn(entry) && isInWindow(entry, deadlines));
    if (others.length === 0) return 0;
    const neededMs = GAP_ROUND_TRIPS * Math.max(longestRoundTripMs(others.filter(isHeld)), deadlines.time.roundTripMs);
    return (record.writesPerSecond * neededMs) / 1_000 < minWritesPerGap ? 0 : neededMs;
  };
  const holders = record.entries.filter(isHeld).filter((holder) => !isJustGranted(holder, deadlines));
  if (isHolderLane(lane)) {
    const endangered = olderThan(ENDANGERED_SHARE, holders);
    return endangered.some(isOwn) ? 0 : gapFor(endangered, BUSY_WRITES_PER_GAP);
  }
  const forHoldersMs = gapFor(olderThan(OVERDUE_SHARE, holders), BUSY_WRITES_PER_GAP);
  if (lane === "keep-alive") return forHoldersMs;
  return forHoldersMs + gapFor(olderThan(OVERDUE_SHARE, record.entries.filter(isWaiting)), CROWDED_WRITES_PER_GAP);
}

/**
 * A new holder still has the lease of a waiter, which may be old. That shows no trouble until it has had time to renew.
 * Otherwise a client that releases a lock and requests it again would leave a gap for its own successor.
 */
function isJustGranted({ sinceMs, roundTripMs = 0 }: ActiveEntry, { time }: Deadlines): boolean {
  return Math.abs(time.nowMs - sinceMs) < FIRST_RENEWAL_ROUND_TRIPS * Math.max(roundTripMs, time.roundTripMs);
}

/** Clients can disagree about a lease's age by a step of the clock, so the window is that much longer. */
function isInWindow({ lease, roundTripMs = 0 }: ActiveEntry, deadlines: Deadlines): boolean {
  const overdueMs = deadlines.ageMs(lease) - OVERDUE_SHARE * lease.durationMs;
  const windowMs = Math.max(MIN_WINDOW_MS, GAPS_PER_WINDOW * GAP_ROUND_TRIPS * roundTripMs) + deadlines.time.stepMs;
  return overdueMs % (WINDOW_PERIOD_SHARE * lease.durationMs) < windowMs;
}

/**
 * The longest pause after consecutive `conflicts`. `isJoining` means that every operation is a request that will wait.
 */
export function maxBackoffMs(conflicts: number, isJoining: boolean, roundTripMs: number): number {
  const roundTrips = 2 ** (conflicts - CONFLICTS_BEFORE_BACKOFF + 1);
  const maxRoundTrips = isJoining ? MAX_JOIN_BACKOFF_ROUND_TRIPS : MAX_BACKOFF_ROUND_TRIPS;
  return Math.min(Math.min(roundTrips, maxRoundTrips) * roundTripMs, MAX_BACKOFF_MS);
}

/**
 * How many renewals reach the record during one round trip of its most distant holder. Near 1, that holder finds no
 * gap. Holders of one connection never conflict, and those that were renewed by one write count once.
 */
export function renewalLoad({ entries }: LockRecord): number {
  const holders = entries.filter(isHeld);
  if (new Set(holders.map(({ owner }) => owner.connection)).size < 2) return 0;
  const renewalsPerMs = new Map(holders.map(({ lease }) => [lease.stamp, 3 / lease.durationMs]));
  return [...renewalsPerMs.values()].reduce((sum, rate) => sum + rate, 0) * longestRoundTripMs(holders);
}

function longestRoundTripMs(entries: readonly ActiveEntry[]): number {
  return entries.reduce((longestMs, { roundTripMs = 0 }) => Math.max(longestMs, roundTripMs), 0);
}
