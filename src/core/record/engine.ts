/** The record engine: a `LeaseStore` over any store that can compare and swap. */
import { channel } from "node:diagnostics_channel";
import { booleanOption, numberOption, type Option, readOptions } from "../../config/option-table.ts";
import { type Clock, sleep, systemClock } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import type { Engine, OpenOptions, Queue, Traits } from "../contract/engine.ts";
import type { Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "../contract/lease-store.ts";
import { LeaseEngine } from "../lease/lease-engine.ts";
import type { RecordBackend } from "./backend.ts";
import { RecordConnection } from "./connection.ts";
import { LOCK_PREFIX } from "./format.ts";
import { RecordQueue } from "./queue.ts";

export interface RecordOptions {
  /** Default: the system clock. */
  clock?: Clock | undefined;
  /** The timeout of each call to the backend. Default: 5,000. */
  timeoutMs?: number | undefined;
  /** The timeout of the backend's `open`. Default: 10,000. */
  connectTimeoutMs?: number | undefined;
  /**
   * How long an unused record is kept. Tokens can decrease if the store's clock goes back further. Default: one hour.
   */
  retainMs?: number | undefined;
  /** Verifies when connecting that the store rejects stale writes, which requires write permission. Default: true. */
  checkConditions?: boolean | undefined;
  /**
   * How often an idle holder or waiter polls for changes that no watch reports, from 10 to 60,000 ms. A longer interval
   * saves requests, but delays handoffs and the news of an eviction or steal. Default: 500, or 2,000 with a watch.
   */
  pollIntervalMs?: number | undefined;
}

/** Not public. */
interface StoreOptions extends RecordOptions {
  /** How long the backend's `list` may take to find its next key. Default: `timeoutMs`. */
  listTimeoutMs?: number | undefined;
}

export const pollIntervalOption: Option<number> = numberOption(10, 60_000);

/** Not public. The conformance kit has only a lock manager, and finds its backend here. */
const openedBackends = channel("holdfast:internal:record-backend");

const MIN_RECORD_BYTES = 8_192;
const PROBE_RETRIES = 2;
/** How long the renewals of a batch wait for each other. */
const BATCH_WAIT_MS = 10;
/** A withdrawal takes up to three round trips: one to learn of a conflict, a read and a swap. */
const WITHDRAWAL_ROUND_TRIPS = 3;
const WITHDRAWAL_MARGIN_MS = 100;

/**
 * Creates an engine that stores each lock's queue in one record of `backend`. Throws `ConfigError` for invalid
 * arguments.
 */
export function recordEngine(backend: RecordBackend, options: RecordOptions = {}): Engine {
  const { clock = systemClock, ...rest } = options;
  const duration = numberOption(1, Number.MAX_SAFE_INTEGER);
  readOptions(
    {
      timeoutMs: duration,
      connectTimeoutMs: duration,
      retainMs: duration,
      checkConditions: booleanOption,
      pollIntervalMs: pollIntervalOption,
    },
    rest,
  );
  const problem = backendProblem(backend);
  if (problem !== undefined) throw new ConfigError(`a record backend must have ${problem}`);
  return new LeaseEngine(new RecordStore(backend, options), clock);
}

function backendProblem(backend: RecordBackend): string | undefined {
  const missing = (["read", "swap", "list"] as const).find((method) => typeof backend?.[method] !== "function");
  if (missing !== undefined) return `a ${missing} method`;
  if (typeof backend.traits?.engine !== "string") return "traits with the name of the engine";
  if (!(backend.maxBytes >= MIN_RECORD_BYTES)) return `a maxBytes of at least ${MIN_RECORD_BYTES}`;
  if (!((backend.concurrency ?? 1) >= 1)) return "a concurrency of at least 1";
  const bounds = [backend.clockStepMs, backend.skewMs].filter((ms) => ms !== undefined);
  if (bounds.length > 0 && bounds.every((ms) => Number.isFinite(ms) && ms >= 0)) return undefined;
  return "a non-negative clockStepMs (for the store's clock) or skewMs (for the clients' clocks)";
}

export class RecordStore implements LeaseStore {
  readonly diagnose: LeaseStore["diagnose"];
  /** @internal */
  readonly accepted: LeaseStore["accepted"];
  readonly #connection: RecordConnection;
  readonly #options: StoreOptions;
  readonly #queues = new Map<string, RecordQueue>();

  constructor(backend: RecordBackend, options: StoreOptions = {}) {
    this.diagnose = backend.diagnose?.bind(backend);
    this.accepted = backend.accepted;
    const { clock = systemClock, timeoutMs = 5_000, retainMs, pollIntervalMs } = options;
    this.#connection = new RecordConnection(backend, clock, timeoutMs, retainMs, pollIntervalMs);
    this.#options = options;
  }

  get traits(): Traits {
    const { traits, watch } = this.#connection.backend;
    const features = {
      fair: true,
      shared: true,
      limits: true,
      weights: true,
      steal: true,
      minHold: true,
      handOver: true,
    };
    const wakeups = watch === undefined ? "recheck" : "push";
    return { ...traits, ...features, lease: "lease", wakeups, scope: "network", survivesClockJump: false };
  }

  get withdrawalMs(): number {
    const { roundTripMs } = this.#connection.storeClock.read();
    return WITHDRAWAL_ROUND_TRIPS * roundTripMs + WITHDRAWAL_MARGIN_MS;
  }

  async open(events: StoreEvents, options?: OpenOptions): Promise<void> {
    const attempt = new AbortController();
    options?.signal?.addEventListener("abort", () => attempt.abort());
    try {
      await this.#connect(attempt.signal);
    } catch (error) {
      // A failed `connect` returns no manager that could be closed. Closing the backend would prevent another attempt.
      // If the engine is already open, another manager is using the connection.
      if (this.#connection.events === undefined) attempt.abort();
      throw error;
    }
    this.#connection.events = events;
    openedBackends.publish(this.#connection.backend);
  }

  async #connect(abandoned: AbortSignal): Promise<void> {
    const connection = this.#connection;
    const { connectTimeoutMs = 10_000, checkConditions = true } = this.#options;
    const untilMs = connection.clock.monotonicMs() + connectTimeoutMs;
    await connection.call(async () => await connection.backend.open?.(connection.id, abandoned), connectTimeoutMs);
    // A new primary accepts connections before it can confirm writes.
    const probe = (retries: number): Promise<void> =>
      connection.checkConditions().catch((error: unknown) => {
        const mayRetry = retries > 0 && connection.clock.monotonicMs() < untilMs;
        return mayRetry && error instanceof EngineUnavailableError ? probe(retries - 1) : Promise.reject(error);
      });
    if (checkConditions) await probe(PROBE_RETRIES);
  }

  async request(request: LeaseRequest): Promise<Answer> {
    const { clock, refusals } = this.#connection;
    const refusal = refusals.get(request);
    if (refusal !== undefined && clock.monotonicMs() < refusal.untilMs) throw refusal.error;
    return await this.#queue(request.name).request(request);
  }

  async renew(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    const outcomes = renewals.map((each) =>
      each.isWaiting === true ? this.#queue(each.name).keepAlive(each) : this.#queue(each.name).renew(each),
    );
    if (renewals.every(({ name }) => name === renewals[0]?.name)) return await Promise.all(outcomes);
    // A contended or corrupt record must not cost the holders of other names their locks.
    const answers = outcomes.map((outcome): Answer => ({ state: "busy", outcome: () => outcome }));
    const settled = Promise.allSettled(outcomes.map(async (outcome, index) => (answers[index] = await outcome)));
    await Promise.race([settled, sleep(this.#connection.clock, BATCH_WAIT_MS)]);
    return [...answers];
  }

  async release(name: string, requestId: string): Promise<void> {
    await this.#queue(name).release(requestId);
  }

  async withdraw(name: string, requestId: string): Promise<void> {
    await this.#queue(name).withdraw(requestId);
  }

  async handOver(name: string, requestId: string, token: bigint, ttlMs: number): Promise<boolean> {
    return await this.#queue(name).handOver(requestId, token, ttlMs);
  }

  async takeOver(request: LeaseRequest, token: bigint): Promise<Answer> {
    return await this.#queue(request.name).takeOver(request, token);
  }

  async evict(name: string, token: bigint, graceMs: number = 0): Promise<boolean> {
    return await this.#queue(name).evict(token, graceMs);
  }

  async inspect(name: string): Promise<Queue> {
    return await this.#queue(name).inspect();
  }

  async *names(prefix: string): AsyncIterable<string> {
    const { backend } = this.#connection.opened();
    const keys = backend.list(LOCK_PREFIX + prefix)[Symbol.asyncIterator]();
    const { listTimeoutMs } = this.#options;
    const next = (): Promise<IteratorResult<string>> => this.#connection.call(() => keys.next(), listTimeoutMs);
    try {
      for (let key = await next(); key.done !== true; key = await next()) yield key.value.slice(LOCK_PREFIX.length);
    } finally {
      // Not awaited, because it queues behind a call that has timed out.
      keys.return?.().catch(() => {});
    }
  }

  /** @internal */
  stopPolling(): void {
    this.#connection.followsRecords = false;
    for (const queue of this.#queues.values()) queue.stop();
  }

  async close(): Promise<void> {
    this.#connection.events = undefined;
    for (const queue of this.#queues.values()) queue.stop();
    this.#queues.clear();
    await this.#connection.call(async () => await this.#connection.backend.close?.()).catch(() => {});
  }

  #queue(name: string): RecordQueue {
    const queue =
      this.#queues.get(name) ?? new RecordQueue(this.#connection.opened(), name, () => this.#queues.delete(name));
    this.#queues.set(name, queue);
    return queue;
  }
}
