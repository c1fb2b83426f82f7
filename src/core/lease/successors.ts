/**
 * This client's waiters, by name. A release also renews the first of them if it grants that one, which saves the round
 * trip in which the waiter would extend its short lease.
 */
import { TransientMap } from "../../runtime/transient.ts";

export interface Waiter {
  readonly name: string;
  readonly requestId: string;
  readonly ttlMs: number;
  readonly pendingTtlMs: number;
}

export class Successors {
  readonly #waiters = new TransientMap<string, Map<string, Waiter>>();

  add(waiter: Waiter): void {
    const { name, requestId } = waiter;
    this.#waiters.set(name, (this.#waiters.get(name) ?? new Map<string, Waiter>()).set(requestId, waiter));
  }

  remove(name: string, requestId: string): void {
    const waiters = this.#waiters.get(name);
    if (waiters?.delete(requestId) === true && waiters.size === 0) this.#waiters.delete(name);
  }

  first(name: string): Waiter | undefined {
    return this.#waiters.get(name)?.values().next().value;
  }

  /** The first waiter, unless its lease is already long enough for a holder. */
  toRenew(name: string): Waiter | undefined {
    const waiter = this.first(name);
    return waiter !== undefined && waiter.ttlMs > waiter.pendingTtlMs ? waiter : undefined;
  }
}
