/**
 * Tracks which waiters are too far back in their queue to be granted. They have no wake-up to lose, so they renew only as often
 * as their lease requires. Keep-alives cost the number of waiters times their wait, which is quadratic in a long queue.
 */
import type { LeaseRequest } from "../contract/lease-store.ts";

/** A request with at most this limit cannot be granted while this many waiters of the same client precede it. */
const FRONT_SIZE = 100;

export interface RankedWaiter {
  readonly request: LeaseRequest;
  /** The waiter is no longer far back. */
  movedUp(): void;
}

export class WaiterRanks {
  readonly #byName = new Map<string, { readonly front: Set<RankedWaiter>; back?: Set<RankedWaiter> }>();

  /** Adds the waiter unless it is known, and returns whether it is far back. */
  rank(waiter: RankedWaiter): boolean {
    const { name, limit } = waiter.request;
    if (limit > FRONT_SIZE) return false;
    let queue = this.#byName.get(name);
    if (queue === undefined) this.#byName.set(name, (queue = { front: new Set() }));
    const isFarBack = queue.front.size === FRONT_SIZE && !queue.front.has(waiter);
    (isFarBack ? (queue.back ??= new Set()) : queue.front).add(waiter);
    return isFarBack;
  }

  remove(waiter: RankedWaiter): void {
    const queue = this.#byName.get(waiter.request.name);
    if (queue === undefined || queue.back?.delete(waiter) || !queue.front.delete(waiter)) return;
    const [next] = queue.back ?? [];
    if (next !== undefined) {
      queue.back?.delete(next);
      queue.front.add(next);
      next.movedUp();
    } else if (queue.front.size === 0) this.#byName.delete(waiter.request.name);
  }
}
