/**
 * Prevents starvation on SQLite's write lock. After `QUEUE_AFTER_MS`, a waiter creates a ticket file named after the
 * start of its wait, and only the oldest ticket's owner tries the lock. Tickets affect order, never mutual exclusion.
 * docs/design/sqlite.md describes how stalled tickets are skipped.
 */
import { closeSync, existsSync, mkdirSync, openSync, readdirSync, rmdirSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import type { Clock } from "../../runtime/clock.ts";
import { shareAs } from "../../platform/file-access.ts";
import { randomId } from "./machine.ts";

export const QUEUE_AFTER_MS = 200;
/** Looking for tickets costs a system call, a transaction a dozen. */
const LOOK_EVERY_MS = 1;
/** If the oldest ticket stalls this long, its successor may try, and each later one after a further delay. */
const STANDSTILL_MS = 20;
const STANDSTILL_MS_PER_PLACE = 2;
/** Attempts out of turn are rare, so that a slow owner of the oldest ticket still gets the lock. */
const ASK_OUT_OF_TURN_EVERY_MS = 20;
/** Pauses between two tries are random, and no shorter on average than half of this. */
const ASK_EVERY_MS = 2;
/** The initial and maximum estimates of the time for the queue to advance by one place. */
const MS_PER_PLACE = 1;
const LONGEST_MS_PER_PLACE = 20;
/** Without a ticket, pauses grow with the wait so far: hundreds who ask all the time would leave no processor time. */
const PAUSE_SHARE = 0.5;
const LONGEST_PAUSE_MS = 250;
/** How much longer those seem to have waited who come first. */
const HEAD_START_MS = 3_600_000;
const TIME_DIGITS = 16;

export class WriteQueue {
  readonly #clock: Clock;
  readonly #lockFile: string;
  readonly #folder: string;
  readonly #id: string;
  #ticket: string | undefined;
  /** Since when, and behind how many others. */
  #queuedAtMs = 0;
  #firstBefore = 0;
  /** The result of the last check for tickets. */
  #lookedAtMs = -Infinity;
  #othersWait = false;
  #before: readonly string[] = [];
  #oldest: string | undefined;
  #oldestSinceMs = 0;
  #isOutOfTurn = false;

  /** `folder` holds the tickets and exists only while a process waits. */
  constructor(clock: Clock, lockFile: string, folder: string) {
    this.#clock = clock;
    this.#lockFile = lockFile;
    this.#folder = folder;
    this.#id = randomId(clock);
  }

  /**
   * Whether a process that has waited since `sinceMs` may try the write lock now. Otherwise it retries after `pauseMs`.
   * `comesFirst` gives it priority over longer waits.
   */
  mayAsk(sinceMs: number, comesFirst: boolean = false): boolean {
    const now = this.#clock.monotonicMs();
    if (now - sinceMs >= QUEUE_AFTER_MS) return this.#mayAskInOrder(sinceMs - (comesFirst ? HEAD_START_MS : 0), now);
    if (comesFirst) return true;
    if (now - this.#lookedAtMs >= LOOK_EVERY_MS) {
      this.#lookedAtMs = now;
      this.#othersWait = existsSync(this.#folder);
    }
    return !this.#othersWait;
  }

  pauseMs(sinceMs: number): number {
    const now = this.#clock.monotonicMs();
    if (this.#ticket === undefined) {
      const waitedMs = now - sinceMs;
      const longestMs = Math.max(ASK_EVERY_MS, Math.min(PAUSE_SHARE * waitedMs, LONGEST_PAUSE_MS));
      const untilTicketMs = waitedMs < QUEUE_AFTER_MS ? QUEUE_AFTER_MS - waitedMs : Infinity;
      return Math.min(longestMs * this.#clock.random(), untilTicketMs);
    }
    if (this.#before.length === 0) return ASK_EVERY_MS * this.#clock.random();
    // Half of the time until our turn, as far as the queue has shown how fast it moves.
    const passed = this.#firstBefore - this.#before.length;
    const msPerPlace = passed > 0 ? (now - this.#queuedAtMs) / passed : MS_PER_PLACE;
    const pauseMs = (this.#before.length * Math.min(msPerPlace, LONGEST_MS_PER_PLACE)) / 2;
    return this.#isOutOfTurn ? Math.max(pauseMs, ASK_OUT_OF_TURN_EVERY_MS) : pauseMs;
  }

  /** Waits no more: it has the write lock, or has given up. */
  leave(hasLock: boolean): void {
    if (this.#ticket === undefined) return;
    for (const ticket of hasLock ? [...this.#before, this.#ticket] : [this.#ticket]) remove(join(this.#folder, ticket));
    this.#ticket = undefined;
    this.#before = [];
    this.#oldest = undefined;
    this.#othersWait = false;
    try {
      rmdirSync(this.#folder);
    } catch {
      // Others wait.
    }
  }

  #mayAskInOrder(sinceMs: number, now: number): boolean {
    const own = `${ticketTime(sinceMs)}-${this.#id}`;
    const tickets = this.#look(own, now);
    // No ticket can be made: the folder around is missing, the disk is full … Then chance decides.
    if (tickets === undefined) return true;
    const before = tickets.filter((ticket) => ticket < own);
    if (this.#ticket !== own) {
      if (this.#ticket !== undefined) remove(join(this.#folder, this.#ticket));
      this.#ticket = own;
      this.#queuedAtMs = now;
      this.#firstBefore = before.length;
    }
    this.#before = before;
    if (before[0] !== this.#oldest) this.#oldestSinceMs = now;
    this.#oldest = before[0];
    const standstillMs = STANDSTILL_MS + STANDSTILL_MS_PER_PLACE * before.length;
    this.#isOutOfTurn = before.length > 0 && now - this.#oldestSinceMs >= standstillMs;
    return before.length === 0 || this.#isOutOfTurn;
  }

  /** All tickets in order, after making our own where it is missing. */
  #look(own: string, now: number): string[] | undefined {
    try {
      const tickets = this.#tickets(now);
      if (tickets.includes(own)) return tickets;
      if (!existsSync(this.#folder)) {
        mkdirSync(this.#folder, 0o700);
        shareAs(this.#lockFile, this.#folder);
      }
      closeSync(openSync(join(this.#folder, own), "w", 0o600));
      return this.#tickets(now);
    } catch {
      return undefined;
    }
  }

  #tickets(now: number): string[] {
    if (!existsSync(this.#folder)) return [];
    const latest = ticketTime(now + 1);
    const tickets = readdirSync(this.#folder).sort();
    // Made before the machine was restarted, when its clock was further on.
    for (const ticket of tickets.filter((each) => each > latest)) remove(join(this.#folder, ticket));
    return tickets;
  }
}

/** Sorts as its number does. */
function ticketTime(ms: number): string {
  return String(Math.max(0, Math.floor(ms * 1_000))).padStart(TIME_DIGITS, "0");
}

function remove(path: string): void {
  try {
    unlinkSync(path);
  } catch {
    // Removed by another process.
  }
}
