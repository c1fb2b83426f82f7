/** Tracks the holders and waiters of one name, and how long the lock has been available while requests wait. */
import { type Operation, weightOf } from "../operation.ts";

/** `waiter` waited from `sinceMs` to `toMs` although the lock was available, for the reason `why`. */
export type Judge = (waiter: Operation, sinceMs: number, toMs: number, why: string) => void;

export class Room {
  readonly #exclusive = new Set<Operation>();
  readonly #shared = new Set<Operation>();
  /** In the order in which they began to wait. */
  readonly #waitingExclusive = new Set<Operation>();
  readonly #waitingLimited = new Set<Operation>();
  /** Readers, and since when each waits. */
  readonly #readers = new Map<Operation, number | undefined>();
  /** The number of held and pending semaphore requests, by limit. */
  readonly #limits = new Map<number, number>();
  /** The number of pending semaphore requests, by weight. */
  readonly #waitingWeights = new Map<number, number>();
  #sharedWeight = 0;
  readonly #goneReaders: [Operation, number][] = [];
  /** When a request began to wait for an available lock or permit. */
  #freeSinceMs: number | undefined;
  #freeFor: Operation | undefined;
  #why = "";
  /** Whether a permit was held before the current instant. */
  #wasHeld = false;
  /** Since when a reader could have been granted. */
  #openSinceMs: number | undefined;

  wait(operation: Operation): void {
    if (operation.mode === "exclusive") this.#waitingExclusive.add(operation);
    else if (operation.limit === Infinity) this.#readers.set(operation, undefined);
    else {
      this.#waitingLimited.add(operation);
      tally(this.#waitingWeights, weightOf(operation), 1);
      this.#count(operation, 1);
    }
  }

  stopWaiting(operation: Operation): void {
    if (operation.mode === "exclusive") this.#waitingExclusive.delete(operation);
    else if (operation.limit === Infinity) {
      const sinceMs = this.#readers.get(operation);
      if (sinceMs !== undefined) this.#goneReaders.push([operation, sinceMs]);
      this.#readers.delete(operation);
    } else if (this.#waitingLimited.delete(operation)) {
      tally(this.#waitingWeights, weightOf(operation), -1);
      this.#count(operation, -1);
    }
  }

  hold(operation: Operation): void {
    if (operation.mode === "shared" && !this.#shared.has(operation)) this.#sharedWeight += weightOf(operation);
    (operation.mode === "exclusive" ? this.#exclusive : this.#shared).add(operation);
    this.#count(operation, 1);
  }

  leave(operation: Operation): void {
    if (this.#shared.has(operation)) this.#sharedWeight -= weightOf(operation);
    const inside = operation.mode === "exclusive" ? this.#exclusive : this.#shared;
    if (inside.delete(operation)) this.#count(operation, -1);
  }

  /** Call it after applying all events of the instant `atMs`. */
  turn(atMs: number, judge: Judge): void {
    this.#turnReaders(atMs, judge);
    const waiter = this.#served();
    // Like a mutex, a semaphore without holders has been passed on once its longest waiter is granted.
    if (waiter === undefined || (!this.#wasHeld && this.#freeFor?.grantedAtMs === atMs)) {
      if (this.#freeSinceMs !== undefined && this.#freeFor !== undefined)
        judge(this.#freeFor, this.#freeSinceMs, atMs, this.#why);
      this.#freeSinceMs = undefined;
    }
    if (waiter !== undefined) this.#freeSinceMs ??= atMs;
    this.#freeFor = waiter;
    this.#wasHeld = this.#shared.size > 0;
    this.#why = this.#situation();
  }

  end(endMs: number, judge: Judge): void {
    if (this.#freeSinceMs !== undefined && this.#freeFor !== undefined)
      judge(this.#freeFor, this.#freeSinceMs, endMs, this.#why);
    this.#judgeOldestReader(endMs, judge);
  }

  /** A waiter that could be granted in any order of the queue. */
  #served(): Operation | undefined {
    const [exclusive] = this.#waitingExclusive;
    const [limited] = this.#waitingLimited;
    if (this.#exclusive.size > 0) return undefined;
    if (this.#shared.size === 0) return exclusive ?? limited;
    // An exclusive waiter may be at the front of the queue.
    if (exclusive !== undefined || limited === undefined) return undefined;
    // So may the heaviest one.
    const weight = this.#sharedWeight + Math.max(...this.#waitingWeights.keys());
    return weight <= Math.min(...this.#limits.keys()) ? limited : undefined;
  }

  /** Readers are judged one by one: many of them may come and go while readers can be granted. */
  #turnReaders(atMs: number, judge: Judge): void {
    const open = this.#exclusive.size === 0 && this.#waitingExclusive.size === 0 && this.#limits.size === 0;
    const { readers, openSinceMs } = { readers: this.#goneReaders.splice(0), openSinceMs: this.#openSinceMs };
    if (openSinceMs !== undefined) {
      for (const [reader, sinceMs] of readers)
        judge(reader, Math.max(sinceMs, openSinceMs), atMs, "no request conflicted with it");
      if (!open) this.#judgeOldestReader(atMs, judge);
    }
    if (open) this.#openSinceMs ??= atMs;
    else this.#openSinceMs = undefined;
    for (const [reader, sinceMs] of this.#readers) if (sinceMs === undefined) this.#readers.set(reader, atMs);
  }

  #judgeOldestReader(atMs: number, judge: Judge): void {
    const [[oldest, sinceMs] = []] = this.#readers;
    if (oldest === undefined || sinceMs === undefined || this.#openSinceMs === undefined) return;
    judge(oldest, Math.max(sinceMs, this.#openSinceMs), atMs, "no request conflicted with it");
  }

  #situation(): string {
    if (this.#shared.size === 0) return "it had no holder";
    return `${this.#sharedWeight} of ${Math.min(...this.#limits.keys())} permits were held`;
  }

  #count({ mode, limit }: Operation, change: number): void {
    if (mode === "shared" && limit !== Infinity) tally(this.#limits, limit, change);
  }
}

function tally(counts: Map<number, number>, key: number, change: number): void {
  const count = (counts.get(key) ?? 0) + change;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}
