/** Runs the workloads of one client, and the steps that the controller requests from it. */
import type { RecordedWish } from "../../../engine-kit/history/index.ts";
import type { HeldLock, LockManager } from "../../../src/index.ts";
import { sleep } from "../../../src/runtime/clock.ts";
import { Actor, type ActorParts, type Held } from "./actor.ts";
import type { RoundCounts, RoundIntervals } from "./load.ts";
import { SeededRandom } from "./random.ts";
import { errorCode } from "./product.ts";
import { NAMES } from "./workloads/contention.ts";
import { WORKLOADS } from "./workloads/index.ts";
import { evictHolders } from "./workloads/recipes.ts";
import type { Workload } from "./workloads/workload.ts";

export const FINAL_CHECK_MS = 30_000;
const RETRY_MS = 100;

export interface Occupation {
  readonly ttlMs: number;
  /** How long the lock is held. */
  readonly forMs: number;
  /** Uses a manager of its own, which it closes afterwards. Default: false. */
  readonly hasNewManager?: boolean;
}

export class Worker {
  readonly #actor: Actor;
  /** The locks that a burst keeps. */
  readonly #kept: HeldLock[] = [];
  readonly #line = new Map<string, Promise<Held>>();
  #lanes: Promise<unknown> = Promise.resolve();
  #intervals: RoundIntervals;
  #rounds: Record<string, number> = {};

  constructor(parts: ActorParts) {
    this.#actor = new Actor(parts);
    this.#intervals = parts.setting.intervals;
  }

  /** Errors that no user should ever see. */
  get surprises(): readonly string[] {
    return this.#actor.surprises;
  }

  /** When the oldest pending request of the contention workload was made, or `Infinity`. */
  get waitingSinceMs(): number {
    return this.#actor.pending.values().next().value ?? Infinity;
  }

  start(): void {
    const { setting } = this.#actor;
    const lanes = setting.workloads.flatMap((name) => {
      const workload = WORKLOADS[name];
      if (workload === undefined || !(workload.needs?.(setting) ?? true)) return [];
      return Array.from({ length: workload.lanes ?? 1 }, () => ({ name, workload }));
    });
    this.#lanes = Promise.all(
      lanes.map(({ name, workload }, lane) =>
        this.#repeat(name, workload, new SeededRandom(setting.seed * 100 + lane)),
      ),
    );
  }

  /** The rounds that were completed since the previous call. */
  takeRoundCounts(): RoundCounts {
    const rounds = this.#rounds;
    this.#rounds = {};
    return rounds;
  }

  setIntervals(intervals: RoundIntervals): void {
    this.#intervals = intervals;
  }

  /** Starts no new work, and resolves when the work in progress has settled. */
  async finish(): Promise<void> {
    this.#actor.finish();
    await this.#lanes;
  }

  retainedLocks(): Promise<string[]> {
    return this.#actor.retainedLocks();
  }

  /**
   * Requests many names at once, from number `first` on, and returns the error of each failure. With `keeps` it does
   * not release them. The history does not record them.
   */
  async burst(first: number, names: number, keeps: boolean): Promise<string[]> {
    const actor = this.#actor;
    const ttlMs = this.#ttlMs;
    const waitMs = actor.finishing.aborted ? FINAL_CHECK_MS : 4 * ttlMs;
    const outcomes = await Promise.allSettled(
      Array.from({ length: names }, async (_, index) => {
        const lock = await actor.locks.acquire(`burst-${first + index}`, { ttlMs, waitMs });
        if (keeps) this.#kept.push(lock);
        else await lock.release();
      }),
    );
    const failures = outcomes.filter((outcome) => outcome.status === "rejected");
    for (const { reason } of failures) actor.explain(reason);
    return failures.map(({ reason }) => String(reason));
  }

  /** Evicts the current holders with a grace period of one lease, so that mutual exclusion still applies. */
  async evict(): Promise<void> {
    for (const name of NAMES) await evictHolders(this.#actor, this.#actor.name(name), this.#actor.setting.ttlMs);
  }

  /** Records whether `name` is available. */
  async probe(name: string): Promise<void> {
    const actor = this.#actor;
    const held = await actor.acquire({ name }, () => actor.locks.tryAcquire(name, { ttlMs: actor.setting.ttlMs }));
    if (held !== null) await actor.release(held);
  }

  /** Resolves when it has acquired `name`, however long that takes, and then holds it. */
  async occupy(name: string, { ttlMs, forMs, hasNewManager = false }: Occupation): Promise<void> {
    const actor = this.#actor;
    const locks = hasNewManager ? await actor.newManager() : actor.locks;
    // A new manager connects first, and its request has no order with those of the main manager.
    const acquiring = this.#acquireEventually(locks, { name, ttlMs, indirect: hasNewManager });
    const holding = acquiring.then(async (held) => {
      if (held !== null) await actor.hold(held, forMs).then(() => actor.release(held));
      if (hasNewManager) await locks.close();
    });
    this.#lanes = Promise.all([this.#lanes, holding]);
    await acquiring;
  }

  /** Requests `name`, and resolves when it is queued behind `ahead` others, or holds the lock if it is the first. */
  async queueUp(name: string, ahead: number): Promise<void> {
    const actor = this.#actor;
    const ttlMs = this.#ttlMs;
    const request = actor.request({ name, ttlMs });
    const held = actor.locks.acquire(name, { ttlMs }).then((lock) => actor.granted(lock, request));
    held.catch((error: unknown) => actor.refused(request, error));
    this.#line.set(name, held);
    if (ahead === 0) await held;
    else if (actor.setting.traits.fair) {
      for (;;) {
        const queue = await actor.locks.query({ name }).catch(unlessUnavailable);
        if (queue !== undefined && queue.held.length + queue.pending.length > ahead) break;
        await sleep(actor.clock, 20);
      }
      request.queued();
    }
  }

  /** Resolves when the request of `queueUp` has been granted and released. */
  async leave(name: string): Promise<void> {
    const held = await this.#line.get(name);
    await sleep(this.#actor.clock, 5);
    if (held !== undefined) await this.#actor.release(held);
  }

  /** Resolves to null if the run ends first. */
  async #acquireEventually(locks: LockManager, wish: RecordedWish): Promise<Held | null> {
    const actor = this.#actor;
    const options = { ttlMs: wish.ttlMs, signal: actor.finishing };
    while (!actor.finishing.aborted) {
      const held = await actor.acquire(wish, () => locks.acquire(wish.name, options));
      if (held !== null) return held;
      await actor.pause(RETRY_MS);
    }
    return null;
  }

  get #ttlMs(): number {
    const { ttlMs, finalTtlMs } = this.#actor.setting;
    return this.#actor.finishing.aborted ? finalTtlMs : ttlMs;
  }

  /** A lane never catches up on rounds that a fault delayed, because that would saturate the servers again. */
  async #repeat(name: string, workload: Workload, random: SeededRandom): Promise<void> {
    const actor = this.#actor;
    let startedAtMs = actor.clock.monotonicMs();
    for (;;) {
      const intervalMs = this.#intervals[name];
      if (intervalMs !== undefined) {
        const dueMs = startedAtMs + random.between(0, 2 * intervalMs);
        await actor.pause(Math.max(0, dueMs - actor.clock.monotonicMs()));
      }
      if (actor.finishing.aborted) return;
      startedAtMs = actor.clock.monotonicMs();
      await workload.round(actor, random);
      this.#rounds[name] = (this.#rounds[name] ?? 0) + 1;
    }
  }
}

/** The last fault may still have effects. */
function unlessUnavailable(error: unknown): undefined {
  if (errorCode(error) !== "ENGINE_UNAVAILABLE") throw error;
}
