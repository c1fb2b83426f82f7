/**
 * The grants of one engine. Between renewals, they are verified whenever an eviction or a node's state may have been
 * missed.
 */
import type { RedlockGrant } from "./grant.ts";
import type { NodeGroup } from "./node-group.ts";

/** A holder subscribes after this long, to learn of an eviction. Briefer holds save a connection to every node. */
const SUBSCRIBE_AFTER_MS = 250;
/** Lets one verification cover the subscriptions of all nodes. */
const GATHER_MS = 10;
/** Limits verification to 2,000 locks per second. */
const MS_PER_LOCK = 0.5;

export class HeldLocks {
  readonly #group: NodeGroup;
  readonly #subscribe: () => void;
  readonly #byName = new Map<string, Set<RedlockGrant>>();
  /** Granted within the last `SUBSCRIBE_AFTER_MS`. */
  readonly #recent = new Set<RedlockGrant>();
  #willSubscribe = false;
  /** The earliest time for `verifyAll`, or undefined while one is scheduled. */
  #nextVerificationMs: number | undefined = 0;

  constructor(group: NodeGroup, subscribe: () => void) {
    this.#group = group;
    this.#subscribe = subscribe;
  }

  add(grant: RedlockGrant): void {
    const { alarms, clock } = this.#group;
    this.#group.enter();
    this.#byName.set(grant.name, (this.#byName.get(grant.name) ?? new Set<RedlockGrant>()).add(grant));
    this.#recent.add(grant);
    if (this.#willSubscribe) return;
    this.#willSubscribe = true;
    alarms.set(clock.monotonicMs() + SUBSCRIBE_AFTER_MS, () => {
      this.#willSubscribe = false;
      if (this.#byName.size > 0) this.#subscribe();
      // A lock on a bare majority would be hard to recognize once one of those nodes fails.
      for (const recent of this.#recent) if (!recent.isUnanimous) void recent.verify();
      this.#recent.clear();
    });
  }

  delete(grant: RedlockGrant): void {
    const grants = this.#byName.get(grant.name);
    if (grants?.delete(grant)) this.#group.leave();
    if (grants?.size === 0) this.#byName.delete(grant.name);
    this.#recent.delete(grant);
  }

  has(name: string): boolean {
    return this.#byName.has(name);
  }

  verify(name: string): void {
    for (const grant of this.#byName.get(name) ?? []) void grant.verify();
  }

  verifyAll(): void {
    const { alarms, clock } = this.#group;
    if (this.#nextVerificationMs === undefined || this.#byName.size === 0) return;
    alarms.set(Math.max(clock.monotonicMs() + GATHER_MS, this.#nextVerificationMs), () => {
      this.#nextVerificationMs = clock.monotonicMs() + this.#byName.size * MS_PER_LOCK;
      for (const name of this.#byName.keys()) this.verify(name);
    });
    this.#nextVerificationMs = undefined;
  }
}
