/**
 * The connection pool of the PostgreSQL and MySQL engines. It connects only while commands are waiting, and sends
 * nothing when idle. It batches in its own queue rather than with `Batcher`, because a batch forms when a connection
 * becomes free. See internals/design/sql.md.
 */
import { Backoff } from "../../runtime/backoff.ts";
import { queueMicrotask } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { ReconnectLimit } from "../../runtime/reconnect-limit.ts";
import { Timeouts } from "../../runtime/timeouts.ts";
import { TransientSet } from "../../runtime/transient.ts";
import { Admission } from "./admission.ts";
import { BatchChoice } from "./batch-choice.ts";
import { CommandQueue, MAX_QUEUED } from "./command-queue.ts";
import { connectWithDeadline, endConnection, type SqlConnection } from "./connection.ts";
import { IdleTimeout } from "./idle-timeout.ts";
import type { PoolOptions, SendOptions } from "./pool-options.ts";
import { type Call, type Flight, mayResend, needsProbe, REPROBE, type Slot } from "./pool-state.ts";
import { REPROBE_MS, RowLocks } from "./row-locks.ts";
import { GATHERING_MS, SlotChoice } from "./slot-choice.ts";

/** A connection that was unused for this long may have been dropped by a NAT or during a serverless freeze. */
const IDLE_MS = 250;
/** If such a connection stays silent for this long, a replacement is opened and the two race. */
const SUSPECT_AFTER_MS = 500;
/** How long the pool does not grow after the server refused an additional connection. */
const GROWTH_PAUSE_MS = 2_000;
/** A conflict that took this long was a lock timeout rather than a deadlock. */
const BLOCKED_MS = 200;
/**
 * Extra time for a command that keeps losing races. On a slow Galera node, that lasts as long as another node uses the
 * name.
 */
const LOST_RACE_PATIENCE_MS = 60_000;
const FIRST_RETRY_MS = 4;
const MAX_RETRY_MS = 100;
/** How often queued commands are checked per `commandTimeoutMs`. */
const QUEUE_CHECKS = 8;

export class SqlPool<Connection extends SqlConnection, Command, Result> {
  readonly #options: PoolOptions<Connection, Command, Result>;
  readonly #queue = new CommandQueue<Call<Connection, Command, Result>>();
  readonly #slots = new Map<Connection, Slot<Connection>>();
  readonly #choice = new SlotChoice(this.#slots, (connection) => this.#options.isAwaited?.(connection) === true);
  readonly #flights = new TransientSet<Flight<Connection, Command, Result>>();
  readonly #batches: BatchChoice<Connection, Command, Result>;
  readonly #timeouts: Timeouts;
  readonly #idleTimeout: IdleTimeout<Connection>;
  readonly #rowLocks: RowLocks<Connection, Command, Result>;
  readonly #reconnectLimit: ReconnectLimit;
  #connecting: { readonly controller: AbortController; readonly done: Promise<void> } | undefined;
  #growAtMs = -Infinity;
  #heardAtMs = -Infinity;
  /** How long the last renewal took. While commits are slow, a write may take as long without being suspect. */
  #renewalMs = 0;
  #isWatchingBlocked = false;
  #isWatchingGathered = false;
  #isScheduled = false;
  #isWatchingQueue = false;
  #isClosed = false;

  constructor(options: PoolOptions<Connection, Command, Result>) {
    this.#options = options;
    this.#batches = new BatchChoice(options, this.#queue, this.#choice);
    this.#timeouts = new Timeouts(options.clock);
    this.#idleTimeout = new IdleTimeout(options, this.#slots);
    this.#rowLocks = new RowLocks(options);
    this.#reconnectLimit = new ReconnectLimit(options.clock);
  }

  get connections(): readonly Connection[] {
    return [...this.#slots.keys()];
  }

  /** Connects now, unless the pool has a connection. */
  async open(): Promise<void> {
    if (this.#isClosed) throw this.#closedError();
    if (this.#slots.size === 0) await this.#connect();
  }

  /** Takes ownership of a connection that is ready for commands. */
  adopt(connection: Connection): void {
    if (this.#isClosed || this.#isFull) {
      endConnection(connection);
      return;
    }
    const heardAtMs = this.#options.clock.monotonicMs();
    this.#slots.set(connection, { connection, heardAtMs, sentAtMs: heardAtMs, isBusy: false, isSuspect: false });
    connection.onEnd(() => {
      if (this.#slots.delete(connection)) this.#schedule();
    });
    this.#idleTimeout.start();
    this.#schedule();
  }

  /** Queues a command. Commands of one turn of the event loop are sent together if `canShare` allows it. */
  send(command: Command, options: SendOptions<Connection> = {}): Promise<Result> {
    if (this.#isClosed) return Promise.reject(this.#closedError());
    return new Promise((resolve, reject) => {
      const { clock, server } = this.#options;
      const { name: key = Symbol(), priority = "request" } = options;
      const queuedAtMs = clock.monotonicMs();
      // The name may be blocked, and must then not occupy a second connection.
      const mayOvertake = options.mayOvertake === true && !this.#rowLocks.isProbingAt(queuedAtMs);
      const call = {
        key,
        priority,
        mayOvertake,
        command,
        options,
        queuedAtMs,
        resolve,
        reject,
        wasResent: false,
        retry: undefined,
      };
      if (this.#queue.add(call)) this.#schedule();
      else reject(new EngineUnavailableError(`more than ${MAX_QUEUED} commands are waiting for ${server}`));
    });
  }

  /** Closes each open connection as soon as it is idle. The next command reconnects. */
  retireConnections(): void {
    for (const slot of this.#slots.values()) this.#retire(slot);
  }

  /** Rejects all commands and closes all connections. The pool cannot be used again. */
  close(): void {
    this.#isClosed = true;
    const error = this.#closedError();
    this.#connecting?.controller.abort(error);
    this.#idleTimeout.stop();
    this.retireConnections();
    for (const flight of this.#flights) this.#abandon(flight, error, false);
    this.#timeouts.clear();
    this.#rejectQueued(() => true, error);
  }

  get #isFull(): boolean {
    return this.#slots.size >= this.#options.size + this.#options.reserved;
  }

  /** The number of commands that are queued or in flight. */
  get #load(): number {
    let load = this.#queue.size;
    for (const { calls } of this.#flights) load += calls.length;
    return load;
  }

  get #mayGrow(): boolean {
    return !this.#isFull && this.#options.clock.monotonicMs() >= this.#growAtMs;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#queue.isEmpty) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      this.#dispatch();
    });
  }

  #dispatch(): void {
    if (this.#rowLocks.isProbingAt(this.#options.clock.monotonicMs()) && !this.#queue.isEmpty) this.#watchBlocked();
    while (!this.#queue.isEmpty) {
      const load = this.#load;
      this.#choice.gatherOn(this.#options.gatheringSize?.(load) ?? Infinity, this.#options.clock.monotonicMs());
      const admission = new Admission(this.#flights, this.#options.size, this.#rowLocks.isPausing);
      const first = this.#nextCall(admission);
      const slot = first && this.#choice.best(first);
      if (first === undefined || slot === undefined) {
        if (this.#needsConnection(admission)) void this.#connect();
        if (this.#choice.isGathering) this.#watchGathered();
        this.#watchQueue();
        return;
      }
      if (first.options.isCancelled?.() === true) {
        this.#queue.finish(this.#queue.take(first, 1, () => false));
        first.reject(new EngineUnavailableError("the command was cancelled"));
        continue;
      }
      void this.#run(slot, this.#batches.take(first, slot, load));
      // With a second connection, the next request need not delay a release.
      if (this.#slots.size === 1 && this.#options.size > 1 && this.#choice.obstructs(first, slot) && this.#mayGrow)
        void this.#connect();
    }
  }

  /** Called for each command that is queued, so it must not search the queue while no connection is available. */
  #nextCall(admission: Admission<Connection, Command, Result>): Call<Connection, Command, Result> | undefined {
    if (!this.#choice.hasFreeSlot) return undefined;
    return this.#queue.peek(
      admission.lowest,
      (call) => admission.allows(call) && this.#choice.best(call) !== undefined,
    );
  }

  /** Lets gathering calls move on to another connection if theirs stay busy. */
  #watchGathered(): void {
    if (this.#isWatchingGathered || this.#isClosed) return;
    this.#isWatchingGathered = true;
    this.#timeouts.add(GATHERING_MS, () => {
      this.#isWatchingGathered = false;
      this.#schedule();
    });
  }

  /** Probes the queued blocked names together, so that a free name need not wait for its turn among them. */
  #watchBlocked(): void {
    if (this.#isWatchingBlocked) return;
    this.#isWatchingBlocked = true;
    const resume = (): void => {
      this.#isWatchingBlocked = false;
      this.#schedule();
    };
    this.#after(REPROBE_MS, () => {
      if (this.#blockedCalls().length === 0) resume();
      else this.send(REPROBE as Command, { priority: "release" }).then(resume, resume);
    });
  }

  #blockedCalls(): Call<Connection, Command, Result>[] {
    return this.#queue.heads().filter((call) => call.retry?.isBlocked === true && needsProbe(call));
  }

  /** Unblocks the names whose rows are unlocked, and rejects those that have waited for too long. */
  async #reprobe({ slot, sentAtMs }: Flight<Connection, Command, Result>): Promise<void> {
    const expired = await this.#rowLocks.reprobe(slot.connection, this.#blockedCalls(), sentAtMs);
    if (expired.size > 0) this.#rejectQueued((call) => expired.has(call.key), this.#rowLocks.lastTimeout.error);
  }

  /** Takes the calls whose rows are locked out of the flight. */
  async #holdBackLocked(flight: Flight<Connection, Command, Result>): Promise<void> {
    const locked = await this.#rowLocks.probe(flight.slot.connection, flight.calls.filter(needsProbe));
    if (!this.#flights.has(flight)) return;
    const { held = [], free = [] } = Object.groupBy(flight.calls, (call) => (locked.has(call.key) ? "held" : "free"));
    flight.calls = free;
    this.#retryEach(held, flight.sentAtMs, this.#rowLocks.lastTimeout.error, true);
  }

  #needsConnection(admission: Admission<Connection, Command, Result>): boolean {
    if (this.#slots.size === 0 || [...this.#slots.values()].some((slot) => slot.isSuspect)) return true;
    if (!this.#mayGrow) return false;
    const mayUseIt = (call: Call<Connection, Command, Result>): boolean =>
      admission.allows(call) && this.#choice.mayUse(call);
    return this.#queue.peek(admission.lowest, mayUseIt) !== undefined;
  }

  async #run(slot: Slot<Connection>, calls: readonly Call<Connection, Command, Result>[]): Promise<void> {
    const options = this.#options;
    const sentAtMs = options.clock.monotonicMs();
    const wasIdle = sentAtMs - slot.heardAtMs >= IDLE_MS;
    const isPinging = wasIdle && calls.some((call) => call.options.isIdempotent === false);
    // While other connections get responses, the batch is resent, because later commands would overtake the caller's
    // retry.
    const timeOut = (): void =>
      this.#abandon(flight, this.#timeoutError(), this.#heardAtMs > sentAtMs + options.commandTimeoutMs / 2);
    const isBlocked = calls[0]?.retry?.isBlocked === true;
    // A longer wait for the row must leave a connection for the other names.
    const mayWaitLonger = isBlocked && options.size > 1;
    const rowWaitMs = mayWaitLonger ? (calls[0]?.options.rowWaitMs?.(slot.connection) ?? 0) : 0;
    const timers = [this.#timeouts.add(options.commandTimeoutMs + rowWaitMs, timeOut, sentAtMs)];
    const flight: Flight<Connection, Command, Result> = { slot, calls, isBlocked, sentAtMs, timers, isPinging };
    const isRenewal = calls[0]?.priority === "renewal";
    const isWrite = calls[0]?.options.isReadOnly !== true;
    const mayRace = (wasIdle || isRenewal) && rowWaitMs === 0;
    if (mayRace) this.#raceAfter(flight, Math.max(SUSPECT_AFTER_MS, isWrite ? 1.5 * this.#renewalMs : 0));
    slot.isBusy = true;
    slot.sentAtMs = sentAtMs;
    this.#flights.add(flight);
    try {
      if (isPinging) {
        await options.ping(slot.connection);
        if (!this.#flights.has(flight)) return;
        flight.isPinging = false;
        this.#heard(slot);
      }
      if (this.#rowLocks.isProbingAt(sentAtMs) && !isBlocked && calls.some(needsProbe)) {
        await this.#holdBackLocked(flight);
        if (!this.#flights.has(flight)) return;
      }
      const commands = flight.calls.map((call) => call.command);
      let results: readonly Result[] = [];
      if (commands[0] === REPROBE) await this.#reprobe(flight);
      else if (commands.length > 0) results = await options.run(slot.connection, commands, rowWaitMs);
      if (!this.#finish(flight)) return;
      this.#heard(slot);
      if (isRenewal && isWrite) this.#renewalMs = slot.heardAtMs - sentAtMs;
      this.#queue.finish(flight.calls);
      flight.calls.forEach((call, index) => call.resolve(results[index] as Result));
    } catch (error) {
      this.#failed(flight, error);
    }
  }

  /** Returns false if the flight was abandoned earlier. */
  #finish(flight: Flight<Connection, Command, Result>): boolean {
    if (!this.#flights.delete(flight)) return false;
    for (const timer of flight.timers) this.#timeouts.remove(timer);
    flight.slot.isBusy = false;
    this.#schedule();
    return true;
  }

  #heard(slot: Slot<Connection>): void {
    slot.heardAtMs = this.#heardAtMs = this.#options.clock.monotonicMs();
    if (slot.isSuspect) this.#clearSuspicion(slot);
    if (slot.isRetired) this.#retire(slot);
  }

  #retire(slot: Slot<Connection>): void {
    slot.isRetired = true;
    if (!slot.isBusy && this.#slots.delete(slot.connection)) endConnection(slot.connection);
  }

  #clearSuspicion(slot: Slot<Connection>): void {
    for (const each of this.#slots.values()) if (each === slot || !each.isBusy) each.isSuspect = false;
  }

  #failed(flight: Flight<Connection, Command, Result>, error: unknown): void {
    const failure = this.#options.classify(error);
    if (failure === "broken") this.#abandon(flight, error, true);
    if (!this.#finish(flight)) return;
    this.#heard(flight.slot);
    if (failure === "conflict") {
      const atMs = flight.slot.heardAtMs;
      const isBlocked = atMs - flight.sentAtMs >= BLOCKED_MS;
      if (isBlocked && this.#options.isLostRace?.(error) !== true) this.#rowLocks.lastTimeout = { atMs, error };
      // The row of any one name may have been locked since the probe.
      if (flight.calls.some((call) => call.key !== flight.calls[0]?.key)) {
        for (const call of flight.calls) call.passedProbe = false;
      }
      this.#retryEach(flight.calls, flight.sentAtMs, error, isBlocked);
    } else {
      this.#queue.finish(flight.calls);
      this.#reject(flight.calls, error);
    }
  }

  #retryEach(
    calls: readonly Call<Connection, Command, Result>[],
    sentAtMs: number,
    error: unknown,
    isBlocked: boolean,
  ): void {
    for (const each of Map.groupBy(calls, (call) => call.key).values()) this.#retry(each, sentAtMs, error, isBlocked);
  }

  /** Retries the calls of one name after a pause, during which they occupy no connection. */
  #retry(
    calls: readonly Call<Connection, Command, Result>[],
    sentAtMs: number,
    error: unknown,
    isBlocked: boolean,
  ): void {
    const { clock, commandTimeoutMs } = this.#options;
    const [first] = calls;
    const extraMs = this.#options.isLostRace?.(error) === true ? LOST_RACE_PATIENCE_MS : 0;
    if (first?.retry !== undefined && clock.monotonicMs() >= first.retry.untilMs + extraMs) {
      this.#queue.finish(calls);
      this.#reject(calls, error);
      // Otherwise each command behind them would wait for the same row in turn.
      this.#rejectQueued((call) => call.key === first.key, error);
      return;
    }
    const retry = first?.retry ?? {
      untilMs: sentAtMs + commandTimeoutMs,
      backoff: new Backoff(clock, FIRST_RETRY_MS, MAX_RETRY_MS),
    };
    retry.isBlocked = isBlocked;
    for (const call of calls) call.retry = retry;
    if (isBlocked) for (const call of calls) call.options.onBlocked?.(this.#options.toError(error));
    this.#after(retry.backoff.next(), () => {
      this.#queue.putBack(calls);
      this.#schedule();
    });
  }

  /** Keeps the process alive meanwhile, because no connection may be busy. */
  #after(delayMs: number, run: () => void): void {
    const alive = this.#options.clock.stayAlive();
    this.#timeouts.add(delayMs, () => {
      alive.cancel();
      run();
    });
  }

  /** Gives up on a batch and its connection. */
  #abandon(flight: Flight<Connection, Command, Result>, error: unknown, resends: boolean): void {
    if (!this.#finish(flight)) return;
    this.#destroy(flight.slot);
    this.#suspectIdle(flight.sentAtMs);
    for (const call of flight.calls) call.options.onUnanswered?.();
    const { again = [], failed = [] } = Object.groupBy(flight.calls, (call) =>
      resends && mayResend(flight, call) ? "again" : "failed",
    );
    for (const call of again) call.wasResent = true;
    this.#queue.finish(failed);
    this.#reject(failed, error);
    this.#queue.putBack(again);
    this.#schedule();
  }

  #raceAfter(flight: Flight<Connection, Command, Result>, delayMs: number): void {
    flight.timers.push(this.#timeouts.add(delayMs, () => this.#race(flight)));
  }

  /** A slow server also delays the replacement, so only a connection that loses the race is treated as dead. */
  #race(flight: Flight<Connection, Command, Result>): void {
    if (!flight.calls.every((call) => mayResend(flight, call))) return;
    flight.slot.isSuspect = true;
    this.#suspectIdle(flight.sentAtMs);
    void this.#connect();
  }

  /** Whatever killed one connection has probably killed all that have been silent for as long. */
  #suspectIdle(silentSinceMs: number): void {
    for (const slot of this.#slots.values()) if (!slot.isBusy && slot.heardAtMs <= silentSinceMs) slot.isSuspect = true;
  }

  #destroy({ connection }: Slot<Connection>): void {
    this.#slots.delete(connection);
    connection.destroy();
  }

  /** A slow commit does not delay a login, so the replacement checks which suspects the server is still working for. */
  async #connectAndCheckSuspects(signal: AbortSignal): Promise<Connection> {
    const connection = await this.#options.connect(signal);
    const suspects = (): Flight<Connection, Command, Result>[] =>
      [...this.#flights].filter(({ slot }) => slot.isSuspect);
    const isWorking = suspects().length > 0 ? await this.#options.findWorking?.(connection).catch(() => {}) : undefined;
    for (const flight of suspects().filter(({ slot }) => isWorking?.(slot.connection))) {
      this.#clearSuspicion(flight.slot);
      this.#raceAfter(flight, Math.ceil(2 * (this.#options.clock.monotonicMs() - flight.sentAtMs)));
    }
    return connection;
  }

  /** Opens one connection at a time. Queued commands use whichever connection is free first. */
  #connect(): Promise<void> {
    if (this.#connecting !== undefined) return this.#connecting.done;
    const controller = new AbortController();
    const connect = (signal: AbortSignal): Promise<Connection> => this.#connectAndCheckSuspects(signal);
    const attempt = this.#reconnectLimit.attempt(() => connectWithDeadline({ ...this.#options, connect }, controller));
    const done = attempt.then(
      (connection) => {
        this.#connecting = undefined;
        const error = new EngineUnavailableError(`the connection to ${this.#options.server} stopped responding`);
        for (const flight of this.#flights) if (flight.slot.isSuspect) this.#abandon(flight, error, true);
        for (const slot of this.#slots.values()) if (slot.isSuspect) this.#destroy(slot);
        this.adopt(connection);
      },
      (error: unknown) => {
        this.#connecting = undefined;
        for (const slot of this.#slots.values()) slot.isSuspect = false;
        if (this.#slots.size === 0) this.#rejectQueued(() => true, error);
        else this.#growAtMs = this.#options.clock.monotonicMs() + GROWTH_PAUSE_MS;
        this.#schedule();
        throw this.#options.toError(error);
      },
    );
    // Only `open` awaits the result.
    done.catch(() => {});
    this.#connecting = { controller, done };
    return done;
  }

  /** A long queue alone is no timeout: a queued command fails only if the server answers nothing at all. */
  #watchQueue(): void {
    if (this.#isWatchingQueue || this.#isClosed || this.#queue.isEmpty) return;
    const { clock, commandTimeoutMs } = this.#options;
    this.#isWatchingQueue = true;
    // The scheduled time, not the actual one, so that a blocked event loop does not count as silence.
    const limitMs = clock.monotonicMs() + commandTimeoutMs / QUEUE_CHECKS - commandTimeoutMs;
    this.#timeouts.add(commandTimeoutMs / QUEUE_CHECKS, () => {
      this.#isWatchingQueue = false;
      if (this.#heardAtMs <= limitMs) this.#rejectQueued((call) => call.queuedAtMs <= limitMs, this.#timeoutError());
      this.#schedule();
    });
  }

  #rejectQueued(matches: (call: Call<Connection, Command, Result>) => boolean, error: unknown): void {
    this.#reject(this.#queue.remove(matches), error);
  }

  #reject(calls: readonly Call<Connection, Command, Result>[], error: unknown): void {
    if (calls.length === 0) return;
    const reason = this.#options.toError(error);
    for (const call of calls) call.reject(reason);
  }

  #timeoutError(): Error {
    const { server, commandTimeoutMs } = this.#options;
    return new EngineUnavailableError(`${server} did not respond within ${commandTimeoutMs} ms`);
  }

  #closedError(): Error {
    return new EngineUnavailableError(`the connection to ${this.#options.server} is closed`);
  }
}
