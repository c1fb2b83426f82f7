/** Follows a record between operations: it subscribes, polls, and reads when a lease ahead of a waiter expires. */
import { queueMicrotask, type Timer } from "../../runtime/clock.ts";
import type { StoredRecord } from "./backend.ts";
import type { CachedRecord } from "./cached-record.ts";
import type { Committer } from "./committer.ts";
import type { RecordConnection } from "./connection.ts";
import { type Entry, isHeld, isWaiting } from "./format.ts";
import { KeepAlives } from "./keep-alives.ts";
import { holderPollMs, waiterPollMs } from "./throughput.ts";

type WatchMethod = "watch" | "watchWakeups";

const MIN_POLL_MS = 10;
const RETRY_MS = 500;
/** Most holds are shorter, and never subscribe. */
const WATCH_AFTER_MS = 100;
const IDLE_MS = 2_000;
/** A lease ahead can be longer than a timer allows. */
const MAX_TIMER_MS = 60_000;
/**
 * A swap that got no reply can arrive for as long as the operating system retransmits it, which is about 15 minutes on
 * Linux. The name is remembered that long, so that its next operation still invalidates the swap.
 */
const LATE_SWAP_MS = 15 * 60_000;

export class Follower {
  readonly #connection: RecordConnection;
  readonly #cache: CachedRecord;
  readonly #committer: Committer;
  readonly #onIdle: () => void;
  #timer: Timer | undefined;
  #subscription: { readonly method: WatchMethod; readonly end: (() => void) | undefined } | undefined;
  /** The poll interval doubles until there is a new grant or a new waiter. */
  #poll = { intervalMs: MIN_POLL_MS, lastToken: 0, waiterId: "" };

  constructor(connection: RecordConnection, cache: CachedRecord, committer: Committer, onIdle: () => void) {
    this.#connection = connection;
    this.#cache = cache;
    this.#committer = committer;
    this.#onIdle = onIdle;
  }

  /** Plans the next step from the cached record. While the committer is busy, that waits until it has drained. */
  update(): void {
    if (this.#connection.events === undefined || !this.#connection.followsRecords || this.#committer.isBusy) return;
    this.#cache.catchUp();
    const own = [...this.#cache.own.values()];
    const waiter = own.find(isWaiting);
    if (waiter !== undefined) this.#followAsWaiter(waiter, own.some(isHeld));
    else if (own.length > 0) this.#followAsHolder();
    else this.#retire();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#subscription?.end?.();
    this.#subscription = undefined;
    this.#pollVersion(false);
  }

  /** A holder must learn of an eviction, a steal or a rollback. */
  #followAsHolder(): void {
    const { backend, pollIntervalMs } = this.#connection;
    if (backend.watch === undefined && backend.peekVersions === undefined) {
      const affordableMs = holderPollMs(this.#cache.snapshot.record.entries, this.#cache.cost);
      return this.#after(Math.max(pollIntervalMs, affordableMs), () => this.#refresh());
    }
    this.#pollVersion(true);
    this.#after(this.#subscription?.method === "watch" ? IDLE_MS : WATCH_AFTER_MS, () => {
      this.#subscribe("watch");
      this.update();
    });
  }

  /** A waiter must also learn of its grant, and of an expiry, which no write announces. */
  #followAsWaiter(waiter: Entry, isAlsoHolder: boolean): void {
    const { id, backend, clock } = this.#connection;
    const draft = this.#cache.draft();
    draft.grant();
    const aheadMs = draft.expiriesAheadMs(waiter.id);
    const dueMs = draft.isChanged ? 0 : Math.min(this.#pollMs(waiter, aheadMs.length), MAX_TIMER_MS, ...aheadMs) + 1;
    const retryMs = this.#committer.failedAtMs + RETRY_MS - clock.monotonicMs();
    const { entries } = this.#cache.snapshot.record;
    const affordableMs = Math.min(
      waiterPollMs(entries, waiter, this.#cache.cost),
      isAlsoHolder ? holderPollMs(entries, this.#cache.cost) : Infinity,
    );
    this.#after(Math.max(dueMs, retryMs, affordableMs), () => this.#refresh());
    const mayFilter = backend.watchWakeups !== undefined && !isAlsoHolder;
    const isFiltering = this.#subscription?.method === "watchWakeups";
    const filters = mayFilter && new KeepAlives(entries, draft.deadlines.time).needsOnlyWakeups(id, isFiltering);
    this.#subscribe(filters ? "watchWakeups" : "watch");
    this.#pollVersion(isAlsoHolder || backend.watch === undefined);
  }

  #retire(): void {
    this.#pollVersion(false);
    this.#after(IDLE_MS, () => {
      this.stop();
      this.#after(this.#committer.hasSwapInDoubt ? LATE_SWAP_MS : 0, this.#onIdle);
    });
  }

  /** Without a watch, a waiter polls quickly while it is near the front of a moving queue. */
  #pollMs({ id: waiterId }: Entry, position: number): number {
    const { backend, pollIntervalMs } = this.#connection;
    if (backend.watch !== undefined) return Infinity;
    const { lastToken } = this.#cache.snapshot.record;
    const hasMoved = lastToken !== this.#poll.lastToken || waiterId !== this.#poll.waiterId;
    const intervalMs = Math.min(2 * (hasMoved ? MIN_POLL_MS : this.#poll.intervalMs), pollIntervalMs);
    this.#poll = { intervalMs, lastToken, waiterId };
    if (intervalMs * position < pollIntervalMs) return intervalMs * position;
    return backend.peekVersions === undefined ? pollIntervalMs : Infinity;
  }

  #pollVersion(isWanted: boolean): void {
    const { backend, versions } = this.#connection;
    if (!isWanted || backend.peekVersions === undefined) return versions.delete(this.#cache.key);
    versions.add(this.#cache.key, (version) => {
      if (version !== this.#cache.snapshot.version && !this.#committer.isBusy) this.#refresh();
    });
  }

  #subscribe(method: WatchMethod): void {
    if (this.#subscription?.method === method) return;
    this.#subscription?.end?.();
    const changed = (stored?: StoredRecord): void => queueMicrotask(() => this.#changed(stored));
    this.#subscription = { method, end: this.#connection.backend[method]?.(this.#cache.key, changed) };
  }

  #changed(stored: StoredRecord | undefined): void {
    const isConclusive = this.#cache.acceptNotification(stored);
    // Other clients' writes must not keep an unused name from retiring.
    if (this.#cache.own.size === 0 && !this.#committer.isBusy) return;
    if (isConclusive) this.update();
    else this.#refresh();
  }

  /** Reads the record, and writes it if a lease has expired. */
  #refresh(): void {
    const own = [...this.#cache.own.values()];
    if (own.length === 0 && !this.#committer.isBusy) return this.update();
    this.#committer.run({ lane: own.some(isWaiting) ? "keep-alive" : "read" }, () => {}).catch(() => {});
  }

  /** Replaces the single timer. */
  #after(delayMs: number, run: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.#connection.clock.after(delayMs, () => {
      if (this.#committer.isBusy) return;
      this.#cache.forgetEndedRequests();
      run();
    });
  }
}
