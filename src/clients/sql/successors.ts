/**
 * This client's waiters, by name. A release also renews the first of them if it grants that one, which saves the round trip in
 * which the waiter would extend its short lease.
 */
import type { Renewal } from "../../core/contract/lease-store.ts";

export class Successors {
  readonly #waiters = new Map<string, Map<string, Renewal>>();

  add(waiter: Renewal): void {
    const { name, requestId } = waiter;
    this.#waiters.set(name, (this.#waiters.get(name) ?? new Map<string, Renewal>()).set(requestId, waiter));
  }

  remove(name: string, requestId: string): void {
    const waiters = this.#waiters.get(name);
    if (waiters?.delete(requestId) === true && waiters.size === 0) this.#waiters.delete(name);
  }

  first(name: string): Renewal | undefined {
    return this.#waiters.get(name)?.values().next().value;
  }

  /** The first waiter, unless its lease is already long enough for a holder. */
  toRenew(name: string): Renewal | undefined {
    const waiter = this.first(name);
    return waiter !== undefined && waiter.ttlMs > waiter.pendingTtlMs ? waiter : undefined;
  }
}
