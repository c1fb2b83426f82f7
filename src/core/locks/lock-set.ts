/** Acquires several locks, all or none. */
import { unlessAborted } from "../../runtime/abort.ts";
import { ConfigError, LockTimeoutError } from "../../runtime/errors.ts";
import type { LockMode } from "../contract/queue.ts";
import { handleFor, type HeldLock, signalKeeping } from "./held-lock.ts";
import type { Hold } from "./hold.ts";
import { checkName, type RenewOptions, type Wanted } from "./options.ts";
import type { Requests } from "./requests.ts";

/** Locks that are held together. The set is lost as soon as one of them is. */
export interface LockSet extends AsyncDisposable {
  /** The distinct names, in UTF-8 byte order. */
  readonly names: readonly string[];
  readonly mode: LockMode;
  /** The locks themselves, in the order of `names`. */
  readonly locks: readonly HeldLock[];
  /** The fencing token of each name. */
  readonly tokens: ReadonlyMap<string, bigint>;
  /** Aborts when the first of them is lost, with its `LockLostError`. */
  readonly signal: AbortSignal;
  /** Whether all are held now. */
  isHeld(): boolean;
  /** Throws `LockLostError` (of the first that is lost) or `ClosedError` (released) unless all are held. */
  assertHeld(): void;
  /** Milliseconds to the earliest deadline; 0 when one is not held. */
  remainingMs(): number;
  /** Renews all leases in one batch. `ttlMs` applies to each lock. */
  renew(options?: RenewOptions): Promise<void>;
  /** Releases all locks concurrently. Idempotent, and does not throw for a lost lock. */
  release(): Promise<void>;
  toJSON(): { name: string; mode: LockMode; token: string }[];
}

class HeldLockSet implements LockSet {
  readonly names: readonly string[];
  readonly mode: LockMode;
  readonly locks: readonly HeldLock[];
  #signal: AbortSignal | undefined;

  constructor(mode: LockMode, locks: readonly HeldLock[]) {
    this.mode = mode;
    this.locks = locks;
    this.names = locks.map((lock) => lock.name);
  }

  get tokens(): ReadonlyMap<string, bigint> {
    return new Map(this.locks.map((lock) => [lock.name, lock.token]));
  }

  get signal(): AbortSignal {
    if (this.#signal === undefined) {
      const signals = this.locks.map((lock) => lock.signal);
      this.#signal = signalKeeping(signals, signals);
    }
    return this.#signal;
  }

  isHeld(): boolean {
    return this.locks.every((lock) => lock.isHeld());
  }

  assertHeld(): void {
    for (const lock of this.locks) lock.assertHeld();
  }

  remainingMs(): number {
    return Math.min(...this.locks.map((lock) => lock.remainingMs()));
  }

  async renew(options: RenewOptions = {}): Promise<void> {
    await Promise.all(this.locks.map((lock) => lock.renew(options)));
  }

  async release(): Promise<void> {
    await Promise.all(this.locks.map((lock) => lock.release()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  toJSON(): { name: string; mode: LockMode; token: string }[] {
    return this.locks.map((lock) => lock.toJSON());
  }
}

const MAX_NAMES = 1_000;
const MAX_CONCURRENT_ATTEMPTS = 128;
/** After this many batches have met a busy name, the rest is acquired one by one, which keeps the total work linear. */
const MAX_CONFLICTS = 2;

/** Removes duplicates and sorts by UTF-8 bytes, an order that is the same in every process and language. */
export function inByteOrder(names: readonly string[]): string[] {
  if (!Array.isArray(names)) throw new TypeError("names must be an array of lock names");
  if (names.length === 0 || names.length > MAX_NAMES) {
    throw new ConfigError(`acquireAll requires between 1 and ${MAX_NAMES} names; received ${names.length}`);
  }
  for (const name of names) checkName(name);
  const keyed = [...new Set(names)].map((name) => ({ name, bytes: Buffer.from(name) }));
  return keyed.sort((left, right) => Buffer.compare(left.bytes, right.bytes)).map(({ name }) => name);
}

/**
 * Acquires `names`, which are sorted. The set waits for a name only while it holds exactly the names before it, so sets cannot
 * deadlock. On failure it releases everything, without a minimum hold.
 */
export async function acquireSet(requests: Requests, names: readonly string[], wanted: Wanted): Promise<LockSet> {
  const holds: Hold[] = [];
  const lost = new AbortController();
  const onLoss = (event: Event): void => lost.abort((event.target as AbortSignal).reason);
  const keep = (hold: Hold): void => {
    holds.push(hold);
    hold.signal.addEventListener("abort", onLoss, { once: true });
  };
  try {
    await requests.inTime("", wanted, async (timeout) => {
      const signal = timeout === undefined ? lost.signal : AbortSignal.any([timeout, lost.signal]);
      const each = { ...wanted, waitMs: wanted.waitMs === 0 ? 0 : Infinity, signal };
      // Two sets that may not wait could both fail on each other's speculative grants. In strict order, one of them wins.
      let conflicts = wanted.waitMs === 0 ? MAX_CONFLICTS : 0;
      for (let name = names[0]; name !== undefined; name = names[holds.length]) {
        if (wanted.obstacle !== undefined) wanted.obstacle.holder = undefined;
        const hold = await requests.nesting.waiting(name, requests.hold(name, each));
        if (hold === null) throw requests.timeout(name, wanted);
        keep(hold);
        if (conflicts === MAX_CONFLICTS) continue;
        const batch = names.slice(holds.length, holds.length + MAX_CONCURRENT_ATTEMPTS);
        if (batch.length > 1 && !(await acquireFreePrefix(requests, batch, each, keep))) conflicts++;
      }
      await refreshAll(holds, signal);
    });
    return new HeldLockSet(
      wanted.mode,
      holds.map((hold) => handleFor(hold)),
    );
  } catch (error) {
    // Not awaited: the caller gets its error in time, however slow the store is.
    for (const hold of holds) void hold.release();
    const busy = names[holds.length] ?? names[0] ?? "";
    throw error instanceof LockTimeoutError && error.lockName === "" ? requests.timeout(busy, wanted) : error;
  } finally {
    for (const hold of holds) hold.signal.removeEventListener("abort", onLoss);
  }
}

/** Tries all `names` concurrently and keeps those before the first busy one. Resolves to whether it kept them all. */
async function acquireFreePrefix(
  requests: Requests,
  names: readonly string[],
  wanted: Wanted,
  keep: (hold: Hold) => void,
): Promise<boolean> {
  // A failed attempt counts as busy: the ordinary request that follows reports the error if it persists.
  const attempts = names.map((name) => ({ name, result: requests.attempt(name, wanted).catch(() => null) }));
  let used = 0;
  try {
    for (const { name, result } of attempts) {
      const grant = await unlessAborted(result, wanted.signal);
      if (grant === null) return false;
      used++;
      keep((await requests.hold(name, wanted, grant)) as Hold);
    }
    return true;
  } finally {
    for (const { result } of attempts.slice(used))
      void requests.keeper.during(result.then((grant) => grant?.discard()));
  }
}

/** The first locks have aged while the set waited for the last. All are renewed together, so none ages during the renewal. */
async function refreshAll(holds: readonly Hold[], signal: AbortSignal): Promise<void> {
  if (!holds.every((hold) => hold.isFresh() && hold.isHeld())) {
    const refreshed = holds.map(async (hold) => {
      await hold.renew({}).catch(() => {});
      await hold.refresh(undefined);
      if (!hold.isHeld()) throw hold.notHeld();
    });
    await unlessAborted(Promise.all(refreshed), signal);
  }
}
