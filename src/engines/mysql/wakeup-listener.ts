/**
 * How waiters learn that they are granted. Each waits for the wake-up lock of one request ahead of it:
 *
 * - a lock of this process needs no connection: whoever releases here tells it here;
 * - for a lock of another process a session of its own sleeps, shared by all who wait for that lock here; a few at most;
 * - where there is no lock to wait for (semaphores, too many locks, a lock that was free although its request still stands), the waiters ask at
 *   intervals, all with one query (`GrantPoller`).
 *
 * All of it only makes things faster: keep-alives and `recheckMs` find every grant without it.
 */
import type { Clock, Timer } from "../../runtime/clock.ts";
import { GrantPoller } from "../../core/lease/grant-poller.ts";
import type { StoreEvents } from "../../core/contract/lease-store.ts";
import type { Row } from "./client.ts";
import { bytes, rowsOf, text, tokenOf } from "./rows.ts";
import type { Session } from "./session.ts";
import { packet } from "./statements.ts";

/** After a connection was refused, no more are tried for this long. */
const REFUSED_PAUSE_MS = 5_000;
/** How long a session without work is kept for the next lock. */
const SPARE_SESSION_MS = 10_000;
/** How long one sleep lasts, seconds; then it begins anew. Short enough for a firewall's idea of an idle connection. */
const SLEEP_S = 20;

export interface WakeupListenerOptions {
  readonly clock: Clock;
  readonly connect: () => Promise<Session>;
  /** How many sessions may sleep at a time; 0 where `GET_LOCK` does not work. */
  readonly mostSessions: number;
  /** Whether a request of this process has this lock, in a living session. */
  readonly isOurs: (lock: string) => boolean;
  /** Reads which of these requests are granted. */
  readonly readGranted: (requestIds: readonly string[]) => Promise<readonly Row[]>;
  readonly events: StoreEvents;
}

interface Waiter {
  readonly name: string;
  /** The wake-up lock that it waits for; "" where there is none; undefined once that lock was free. */
  lock: string | undefined;
  /** The lock that was free although the request ahead still stood: nobody will release it again. */
  useless: string | undefined;
}

/** A session that sleeps until a lock is free. */
interface Sleeper {
  session: Session | undefined;
}

export class WakeupListener {
  readonly #options: WakeupListenerOptions;
  /** By request id. */
  readonly #waiters = new Map<string, Waiter>();
  /** Who waits for which lock. */
  readonly #byLock = new Map<string, Set<string>>();
  /** By the lock for which a session sleeps. */
  readonly #sleepers = new Map<string, Sleeper>();
  readonly #poller: GrantPoller;
  /** Sessions for the next lock, the longest unused first, and what ends each of them. */
  readonly #spares = new Map<Session, Timer>();
  #refusedUntilMs = 0;
  #closed = false;

  constructor(options: WakeupListenerOptions) {
    this.#options = options;
    this.#poller = new GrantPoller(options.clock, async (ids) => this.#tell(await options.readGranted(ids)));
  }

  /** The request is pending behind the one that holds `lock`. */
  wait(requestId: string, name: string, lock: string): void {
    if (this.#closed) return;
    const known = this.#waiters.get(requestId);
    if (known?.lock === lock) return;
    this.#leaveLock(requestId);
    const waiter = { name, lock, useless: known?.useless };
    this.#waiters.set(requestId, waiter);
    const waiting = this.#byLock.get(lock) ?? new Set();
    this.#byLock.set(lock, waiting.add(requestId));
    this.#watch(requestId, waiter);
  }

  /** The request is pending no more. */
  end(requestId: string): void {
    this.#leaveLock(requestId);
    this.#waiters.delete(requestId);
  }

  /** A request of this process has released its lock: waiters of this process that were not granted ask again. */
  released(lock: string): void {
    for (const requestId of this.#byLock.get(lock) ?? []) {
      this.#leaveLock(requestId);
      this.#options.events.check(requestId);
    }
  }

  close(): void {
    this.#closed = true;
    this.#poller.stop();
    for (const { session } of this.#sleepers.values()) session?.destroy();
    for (const [session, ending] of this.#spares) {
      ending.cancel();
      session.end();
    }
    this.#spares.clear();
  }

  #watch(requestId: string, { name, lock = "", useless }: Waiter): void {
    const noLock = lock === "" || lock === useless;
    if (!noLock && (this.#options.isOurs(lock) || this.#sleepers.has(lock))) return;
    const refused = this.#options.clock.monotonicMs() < this.#refusedUntilMs;
    if (noLock || refused || this.#sleepers.size >= this.#options.mostSessions) {
      this.#poller.add(requestId);
      return;
    }
    const sleeper: Sleeper = { session: undefined };
    this.#sleepers.set(lock, sleeper);
    void this.#sleep(name, lock, sleeper);
  }

  #leaveLock(requestId: string): void {
    this.#poller.remove(requestId);
    const waiter = this.#waiters.get(requestId);
    if (waiter?.lock === undefined) return;
    const { lock } = waiter;
    waiter.lock = undefined;
    const waiting = this.#byLock.get(lock);
    waiting?.delete(requestId);
    if (waiting === undefined || waiting.size > 0) return;
    this.#byLock.delete(lock);
    // Nobody waits for it here any more. The session may sleep for long, so it is given up.
    this.#sleepers.get(lock)?.session?.destroy();
    this.#sleepers.delete(lock);
  }

  async #sleep(name: string, lock: string, sleeper: Sleeper): Promise<void> {
    const waiting = this.#byLock.get(lock) ?? new Set();
    let granted: readonly Row[] | undefined;
    try {
      sleeper.session = this.#takeSpare() ?? (await this.#options.connect());
      // `close` ends the sessions that it finds; this one may have come later.
      if (!this.#closed) granted = await sleepUntilFree(sleeper.session, name, lock, waiting);
    } catch {
      if (sleeper.session === undefined) this.#refusedUntilMs = this.#options.clock.monotonicMs() + REFUSED_PAUSE_MS;
    }
    if (this.#sleepers.get(lock) === sleeper) this.#sleepers.delete(lock);
    if (sleeper.session !== undefined) this.#spare(sleeper.session, granted !== undefined);
    this.#replacePolls();
    this.#tell(granted ?? []);
    for (const requestId of waiting) {
      const waiter = this.#waiters.get(requestId);
      if (waiter !== undefined) waiter.useless = lock;
      this.#leaveLock(requestId);
      this.#options.events.check(requestId);
    }
  }

  /** A session is free: the waiter that has polled for the longest, and so is likely the next of its queue, gets it. */
  #replacePolls(): void {
    for (const requestId of this.#poller.requestIds) {
      if (this.#sleepers.size >= this.#options.mostSessions) return;
      const waiter = this.#waiters.get(requestId);
      if (waiter?.lock === undefined || waiter.lock === "" || waiter.lock === waiter.useless) continue;
      this.#poller.remove(requestId);
      this.#watch(requestId, waiter);
    }
  }

  /** Keeps a session for the next lock, for a while. */
  #spare(session: Session, usable: boolean): void {
    if (!usable || this.#closed || session.ended) {
      session.destroy();
      return;
    }
    const ending = this.#options.clock.after(SPARE_SESSION_MS, () => {
      if (this.#spares.delete(session)) session.end();
    });
    this.#spares.set(session, ending);
  }

  /** The one that was used last: the others may come to their end. */
  #takeSpare(): Session | undefined {
    const [session, ending] = [...this.#spares].at(-1) ?? [];
    if (session === undefined) return undefined;
    ending?.cancel();
    this.#spares.delete(session);
    return session;
  }

  /** Tells those who are granted. */
  #tell(rows: readonly Row[]): void {
    for (const row of rows) {
      const requestId = text(row["request_id"]);
      const token = tokenOf(row);
      if (token === null) continue;
      this.end(requestId);
      this.#options.events.granted(requestId, token);
    }
  }
}

/** Which of the waiters are granted once the lock is free. The set may change meanwhile. Undefined: the session is of no use any more. */
async function sleepUntilFree(
  session: Session,
  name: string,
  lock: string,
  waiters: ReadonlySet<string>,
): Promise<readonly Row[] | undefined> {
  while (waiters.size > 0) {
    const request_ids = [...waiters].map(bytes);
    const values = { name: bytes(name), wakeup_lock: lock, seconds: SLEEP_S, request_ids };
    const results = await session.run(packet("wait", values), true);
    const woken = rowsOf(results, "wait")[0]?.["woken"];
    if (woken === 1) return rowsOf(results, "granted");
    // NULL: the server refused, or somebody killed the statement (MariaDB; MySQL makes that an error).
    if (woken !== 0) return undefined;
  }
  return [];
}
