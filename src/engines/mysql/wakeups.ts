/**
 * Notices when a waiter is granted. Each waiter watches the wake-up lock of a request ahead of it:
 *
 * - A lock of this client needs no connection, because the release is reported directly.
 * - For a lock of another client, one session blocks on behalf of all its waiters.
 * - Without a usable lock or session, the waiter is polled.
 *
 * This only reduces latency. Keep-alives find every grant without it.
 */
import type { GrantPoller } from "../../core/lease/grant-poller.ts";
import type { Clock, Timer } from "../../runtime/clock.ts";
import { TransientMap } from "../../runtime/transient.ts";
import type { Row } from "./mysql2.ts";
import { bytes, rowsOf } from "./replies.ts";
import type { Session } from "./session.ts";
import { packet } from "./statements.ts";

/** How long no session is opened after a failed attempt. */
const CONNECT_PAUSE_MS = 5_000;
/** How long an unused session is kept at most. */
const MAX_SPARE_MS = 10_000;
/** The length of one wait. It is shorter than the idle timeouts of firewalls and NATs. */
const SLEEP_S = 10;
const SLEEP_TIMEOUT_MS = (SLEEP_S + 5) * 1_000;

export interface WakeupListenerOptions {
  readonly clock: Clock;
  readonly poller: GrantPoller;
  readonly maxSessions: number;
  /** 0: forever. */
  readonly idleTimeoutMs: number;
  /** Aborting the controller destroys the session. */
  readonly connect: (controller: AbortController) => Promise<Session>;
  readonly isOurs: (lock: string) => boolean;
  /** Polls once, immediately. */
  readonly poll: (requestIds: readonly string[]) => void;
  readonly granted: (rows: readonly Row[]) => void;
  readonly check: (requestId: string) => void;
}

interface Waiter {
  readonly name: string;
  /** The watched lock: "" if there is none, undefined after it was released. */
  lock: string | undefined;
  /** A lock that was found free. Watching it again would spin. */
  spent: string | undefined;
}

export class WakeupListener {
  readonly #options: WakeupListenerOptions;
  /** By request id. */
  readonly #waiters = new TransientMap<string, Waiter>();
  readonly #byLock = new TransientMap<string, Set<string>>();
  /** Polled waiters that have a lock to watch but no session, oldest first. */
  readonly #withoutSession = new Set<string>();
  /**
   * How to stop the session that blocks on each lock. It stays when its waiters leave: the server notices a closed
   * socket late during GET_LOCK, so replacing it for every short wait would pile up sessions.
   */
  readonly #sleepers = new Map<string, () => void>();
  readonly #spares = new Map<Session, Timer>();
  #connectAtMs = -Infinity;
  #isClosed = false;

  constructor(options: WakeupListenerOptions) {
    this.#options = options;
  }

  /** The request is pending behind the owner of `lock`. */
  wait(requestId: string, name: string, lock: string): void {
    const known = this.#waiters.get(requestId);
    if (this.#isClosed || known?.lock === lock) return;
    this.#unwatch(requestId);
    const waiter = { name, lock, spent: known?.spent };
    this.#waiters.set(requestId, waiter);
    this.#byLock.set(lock, (this.#byLock.get(lock) ?? new Set<string>()).add(requestId));
    const isUsable = lock !== "" && lock !== waiter.spent;
    if (isUsable && this.#watch(name, lock)) return;
    if (isUsable) this.#withoutSession.add(requestId);
    this.#options.poller.add(requestId);
  }

  /** The request is no longer pending. */
  end(requestId: string): void {
    this.#unwatch(requestId);
    this.#waiters.delete(requestId);
  }

  /** The lock is free. Its waiters that were not granted refresh their state. */
  released(lock: string): void {
    for (const requestId of this.#byLock.get(lock) ?? []) {
      const waiter = this.#waiters.get(requestId);
      if (waiter !== undefined) waiter.spent = lock;
      this.#unwatch(requestId);
      this.#options.check(requestId);
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const stop of this.#sleepers.values()) stop();
    while (this.#spares.size > 0) this.#takeSpare()?.end();
  }

  /** Returns false if no session is available. */
  #watch(name: string, lock: string): boolean {
    const { clock, isOurs, maxSessions } = this.#options;
    if (isOurs(lock) || this.#sleepers.has(lock)) return true;
    if (this.#sleepers.size >= maxSessions || clock.monotonicMs() < this.#connectAtMs) return false;
    void this.#sleep(name, lock);
    return true;
  }

  #unwatch(requestId: string): void {
    const waiter = this.#waiters.get(requestId);
    if (waiter?.lock === undefined) return;
    this.#options.poller.remove(requestId);
    this.#withoutSession.delete(requestId);
    const waiting = this.#byLock.get(waiter.lock);
    waiting?.delete(requestId);
    if (waiting?.size === 0) this.#byLock.delete(waiter.lock);
    waiter.lock = undefined;
  }

  async #sleep(name: string, lock: string): Promise<void> {
    const { clock, connect } = this.#options;
    const controller = new AbortController();
    let session = this.#takeSpare();
    let granted: readonly Row[] = [];
    this.#sleepers.set(lock, () => (session === undefined ? controller.abort() : session.destroy()));
    try {
      session ??= await connect(controller);
      granted = await this.#waitUntilFree(session, name, lock);
      this.#keepSpare(session);
    } catch {
      if (session === undefined) this.#connectAtMs = clock.monotonicMs() + CONNECT_PAUSE_MS;
      else session.end();
    }
    this.#sleepers.delete(lock);
    if (this.#isClosed) return;
    this.#options.granted(granted);
    this.released(lock);
    this.#reassignSessions();
    // Shared waiters far from the front have no lock to watch, but the same release may have granted them.
    const unwatched = [...(this.#byLock.get("") ?? [])].filter((each) => this.#waiters.get(each)?.name === name);
    if (granted.length > 0 && unwatched.length > 0) this.#options.poll(unwatched);
  }

  /** Resolves to the granted waiters. */
  async #waitUntilFree(session: Session, name: string, lock: string): Promise<readonly Row[]> {
    for (let waiters; (waiters = this.#byLock.get(lock)) !== undefined;) {
      const values = { name: bytes(name), wakeup_lock: lock, seconds: SLEEP_S, request_ids: [...waiters].map(bytes) };
      const results = await session.runWithin(SLEEP_TIMEOUT_MS, packet("wait", values), true);
      // 0 is a timeout. MariaDB returns NULL for a killed statement.
      if (rowsOf(results, "wait")[0]?.["woken"] !== 0) return rowsOf(results, "granted");
    }
    return [];
  }

  /** The waiter that has been polled longest is probably next in its queue. */
  #reassignSessions(): void {
    for (const requestId of this.#withoutSession) {
      const waiter = this.#waiters.get(requestId);
      if (waiter?.lock === undefined || !this.#watch(waiter.name, waiter.lock)) return;
      this.#withoutSession.delete(requestId);
      this.#options.poller.remove(requestId);
    }
  }

  #keepSpare(session: Session): void {
    if (session.ended) return;
    const { clock, idleTimeoutMs } = this.#options;
    const timer = clock.after(Math.min(idleTimeoutMs || Infinity, MAX_SPARE_MS), () => {
      this.#spares.delete(session);
      session.end();
    });
    this.#spares.set(session, timer);
  }

  /** Takes the most recently used session, so that surplus ones expire. */
  #takeSpare(): Session | undefined {
    for (const [session, timer] of [...this.#spares].toReversed()) {
      timer.cancel();
      this.#spares.delete(session);
      if (!session.ended) return session;
    }
    return undefined;
  }
}
