/** The messages of `holdfast run` about a busy lock. */
import { isatty } from "node:tty";
import { isoTime } from "../../jobs/calendar/time-zone.ts";
import { LockTimeoutError } from "../../runtime/errors.ts";
import type { LockManager } from "../../index.ts";
import { Failure, QuietExit } from "../exit-codes.ts";
import { listLocks } from "../listing.ts";
import { holderOf } from "../lock-table.ts";
import { say, STDERR } from "../report.ts";
import type { RunOptions } from "./options.ts";
import { printable } from "../shell-words.ts";

/** On a terminal, a longer wait is reported. */
const EXPLAIN_AFTER_MS = 1_000;
/** The number of holders and waiters to query. */
const LISTED = 100;

/** Reports the holder after a second. Returns a function that cancels the report. */
export function explainWait(locks: LockManager, options: RunOptions): () => void {
  if (options.quiet || !(options.verbose || isatty(STDERR))) return () => {};
  let over = false;
  const timer = setTimeout(() => {
    void describeHolder(locks, options.name).then((holder) => {
      if (!over && holder !== undefined) say(`waiting for ${printable(options.name)}, ${holder}`);
    });
  }, EXPLAIN_AFTER_MS);
  return () => {
    over = true;
    clearTimeout(timer);
  };
}

/** Converts a timeout into a failure that names the holder. Returns other errors unchanged. */
export async function busyOr(error: unknown, locks: LockManager, options: RunOptions): Promise<unknown> {
  if (!(error instanceof LockTimeoutError)) return error;
  if (options.quietWhenBusy) return new QuietExit(options.busyCode);
  const holder = await describeHolder(locks, error.lockName);
  const described = holder === undefined ? "" : `: ${holder}`;
  return new Failure(options.busyCode, `${printable(error.lockName)} is busy${described}`);
}

/**
 * Returns "held by web-1:4711 since 2026-01-31T03:00:00Z", or undefined if the lock is now free or the store does not
 * respond.
 */
async function describeHolder(locks: LockManager, name: string): Promise<string | undefined> {
  const listed = await listLocks(locks, { name, limit: LISTED }).catch(() => []);
  const held = listed.filter(({ token }) => token !== null);
  const [first] = held;
  if (first?.isReleased === true) {
    const until = isoTime(Date.now() + (first.remainingMs ?? 0));
    return `kept until ${until} by ${first.state === "evicted" ? "an evicted" : "a finished"} run (${holderOf(first)})`;
  }
  if (first !== undefined) {
    const others = held.length > 1 ? ` and ${held.length - 1} more` : "";
    return `held by ${holderOf(first)} since ${isoTime(first.sinceMs)}${others}`;
  }
  const [ahead] = listed;
  return ahead === undefined ? undefined : `${holderOf(ahead)} has been waiting since ${isoTime(ahead.sinceMs)}`;
}
