/** What a history proves about the store and the machine. Every strict check reports only what this evidence cannot explain. */
import type { Tally } from "../coverage.ts";
import { groupBy, holdEndMs, type Absence, type History, type Operation, type Stall } from "../operation.ts";
import { Timeline } from "../timeline.ts";

/** The store's clock may run 1% faster or slower than the holder's. */
export const CLOCK_RATE = 0.99;

export interface StrictOptions {
  /** The lease of a request that recorded none. On a session engine, record none and pass the session's lease. */
  readonly leaseMs: number;
  /** How long after its lease an abandoned request may remain in the store. Default: 0. */
  readonly expiryLagMs?: number | undefined;
  /** How late a store with a coarse clock may end a minimum hold. Default: 0. */
  readonly minHoldLagMs?: number | undefined;
  /** How long a waiter stays in the queue after its process was killed. Default: two leases. */
  readonly waiterLeaseMs?: number | undefined;
  /** How long a handoff, or a withdrawal in the background, may take. Stalls do not count. */
  readonly promptMs: number;
  /** A fault may restart the lease of an abandoned request, as a new ZooKeeper leader does. Default: false. */
  readonly faultsRestartLeases?: boolean | undefined;
  /** Whether holders must survive outages that total less than a third of their lease. Default: false. */
  readonly survivesShortOutages?: boolean | undefined;
  /** Whether the engine serves the requests of one process in order. Default: false. */
  readonly processOrder?: boolean | undefined;
  /** Whether it also serves those of different processes in order, if they are `promptMs` apart. Default: false. */
  readonly queueOrder?: boolean | undefined;
  /** How soon a holder learns of its eviction. Default: not checked. */
  readonly evictionNoticeMs?: number | undefined;
}

/** A renewal has two thirds of the lease to succeed, and needs several processes to be scheduled in that time. */
const STALL_SHARE_OF_LEASE = 1 / 4;
/** The rest of those two thirds is for reconnecting and backoff. */
const OUTAGE_SHARE_OF_LEASE = 1 / 3;
/** The error codes with which an engine fails a request. */
const FAILURES = new Set(["ENGINE_UNAVAILABLE", "CONFIG", "NOT_SUPPORTED"]);
/** After any response to the request, the message says that the store has stopped responding. */
const UNANSWERED_WAIT = /after waiting [\d.e-]+ ms: the store has not answered$/;
const RESUMED_STORE = /unavailable until just before a wait/;
/** That error follows a second of silence by up to half a second. */
const RESUMPTION_MS = 1_500;

export class Evidence {
  readonly history: History;
  readonly options: StrictOptions;
  readonly tally: Tally;
  /** Faults that may delay or fail a request. */
  readonly faults: Timeline;
  /** Faults that may cost a holder its lock. */
  readonly outages: Timeline;
  /** Faults that may delete what the store has recorded. */
  readonly dataLosses: Timeline;
  readonly #stalls: Timeline<Stall>;
  readonly #absences: ReadonlyMap<string, readonly Absence[]>;

  constructor(history: History, options: StrictOptions, tally: Tally) {
    const { disturbances, stalls, absences } = history;
    this.history = history;
    this.options = options;
    this.tally = tally;
    this.faults = new Timeline(disturbances.filter(({ impact }) => impact !== "none"));
    this.outages = new Timeline(disturbances.filter(({ impact }) => impact === "outage"));
    this.dataLosses = new Timeline(disturbances.filter(({ losesData }) => losesData));
    this.#absences = groupBy(absences, ({ process }) => process);
    // A process that was paused on purpose measures a stall that did not affect the others.
    this.#stalls = new Timeline(stalls.filter(({ process, fromMs, toMs }) => !this.wasPaused(process, fromMs, toMs)));
  }

  absencesOf(process: string): readonly Absence[] {
    return this.#absences.get(process) ?? [];
  }

  wasPaused(process: string, fromMs: number, toMs: number): boolean {
    return this.absencesOf(process).some((absence) => absence.fromMs <= toMs && absence.toMs >= fromMs);
  }

  /** The length of [fromMs, toMs] without the time in which the machine stalled any process. */
  runningMs(fromMs: number, toMs: number): number {
    return toMs - fromMs - this.#stalls.coveredMs(fromMs, toMs);
  }

  /** Whether stalls within [fromMs, toMs] were long enough to make the lease of `operation` expire. */
  wasStarved(operation: Operation, fromMs: number, toMs: number): boolean {
    const affects = ({ isLocal, process }: Stall): boolean => !isLocal || process === operation.process;
    return this.#stalls.coveredMs(fromMs, toMs, affects) > STALL_SHARE_OF_LEASE * this.#shortestLeaseMs(operation);
  }

  /** Whether an outage may have cost `operation` its lock at `atMs`. */
  hadOutage(operation: Operation, atMs: number): boolean {
    const leaseMs = this.longestLeaseMs(operation);
    if (this.options.survivesShortOutages !== true)
      return this.outages.overlapping(atMs - 2 * leaseMs, atMs) !== undefined;
    if ([...this.outages.allOverlapping(atMs - leaseMs, atMs)].some(({ losesData }) => losesData)) return true;
    return this.outages.coveredMs(atMs - leaseMs, atMs) > OUTAGE_SHARE_OF_LEASE * this.#shortestLeaseMs(operation);
  }

  #shortestLeaseMs({ ttlsMs }: Operation): number {
    return Math.min(...(ttlsMs ?? [this.options.leaseMs]));
  }

  /** Whether no fault, pause or long stall within [fromMs, toMs] can have affected `operation`. */
  isUndisturbed(operation: Operation, fromMs: number, toMs: number): boolean {
    return (
      this.faults.overlapping(fromMs, toMs) === undefined &&
      !this.wasPaused(operation.process, fromMs, toMs) &&
      !this.wasStarved(operation, fromMs, toMs)
    );
  }

  longestLeaseMs({ ttlsMs }: Operation): number {
    return Math.max(...(ttlsMs ?? [this.options.leaseMs]));
  }

  /** Whether the request ended with an error of the engine, rather than by a timeout or an abort. */
  failed({ refused }: Operation): boolean {
    return refused !== undefined && FAILURES.has(refused.why);
  }

  /**
   * Whether its `waitMs` ended without any response, and before one was due. The client cannot tell that from an outage,
   * and reports one.
   */
  gaveUpEarly({ requestedAtMs, refused }: Operation): boolean {
    if (refused === undefined || !UNANSWERED_WAIT.test(refused.message ?? "")) return false;
    return this.runningMs(requestedAtMs, refused.atMs) < this.options.promptMs;
  }

  /** The earliest time at which a fault can have made the request fail. */
  exposedFromMs({ requestedAtMs, refused }: Operation): number {
    if (refused === undefined || !RESUMED_STORE.test(refused.message ?? "")) return requestedAtMs;
    return Math.min(requestedAtMs, refused.atMs - RESUMPTION_MS);
  }

  /** The latest time at which the store may still have kept the request, as a holder, a waiter or a reservation. */
  goneAtMs(operation: Operation): number {
    const { grantedAtMs, releasedAtMs, refused, killedAtMs, minHoldMs = 0, reservedForMs = 0 } = operation;
    const endMs = releasedAtMs ?? refused?.atMs ?? killedAtMs ?? Infinity;
    if (endMs === Infinity) return Infinity;
    const confirmedMs = this.#confirmedAtMs(operation);
    const lagMs = minHoldMs > 0 ? (this.options.minHoldLagMs ?? 0) : 0;
    const keptUntilMs = grantedAtMs === undefined ? 0 : grantedAtMs + minHoldMs / CLOCK_RATE + lagMs;
    if (confirmedMs !== undefined) return Math.max(confirmedMs + reservedForMs / CLOCK_RATE, keptUntilMs);
    const { waiterLeaseMs, promptMs, expiryLagMs = 0 } = this.options;
    if (waiterLeaseMs !== undefined && this.#diedInQueue(operation))
      return endMs + promptMs + waiterLeaseMs + expiryLagMs;
    // A command that a fault or a pause delayed may still have started a lease when that ended.
    const delays = [
      ...this.faults.allOverlapping(operation.requestedAtMs, endMs + this.options.promptMs),
      ...this.absencesOf(operation.process).filter(({ fromMs }) => fromMs <= endMs + this.options.promptMs),
    ];
    const lastCommandMs = this.afterRunning(Math.max(endMs, ...delays.map(({ toMs }) => toMs)));
    const leaseMs = Math.max(this.longestLeaseMs(operation), minHoldMs, reservedForMs);
    // The store may grant an abandoned waiter just before its lease expires, which starts another lease.
    const lingerMs = (grantedAtMs === undefined ? 2 : 1) * leaseMs + expiryLagMs;
    let fromMs = lastCommandMs;
    while (this.options.faultsRestartLeases === true && fromMs < Infinity) {
      const restartsMs = [...this.faults.allOverlapping(fromMs, fromMs + lingerMs)].map(({ toMs }) => toMs);
      if (!restartsMs.some((atMs) => atMs > fromMs)) break;
      fromMs = Math.max(...restartsMs);
    }
    return fromMs + lingerMs;
  }

  /** Whether another request held the lock around the time of the kill, so that this one cannot have begun a holder's lease. */
  #diedInQueue(waiter: Operation): boolean {
    const { process, name, mode, requestedAtMs, grantedAtMs, refused, killedAtMs, minHoldMs = 0 } = waiter;
    if (killedAtMs === undefined || (grantedAtMs ?? refused) !== undefined || minHoldMs > 0) return false;
    const toMs = this.afterRunning(killedAtMs);
    if (this.faults.overlapping(requestedAtMs, toMs) !== undefined || this.wasPaused(process, requestedAtMs, toMs))
      return false;
    return this.history.operations.some(
      (holder) =>
        holder.name === name &&
        [holder.mode, mode].includes("exclusive") &&
        (holder.grantedAtMs ?? Infinity) < killedAtMs &&
        holder.eviction === undefined &&
        holdEndMs(holder) > toMs,
    );
  }

  /** When the store had removed the request, or undefined if it may have been left to expire. */
  #confirmedAtMs(operation: Operation): number | undefined {
    const { process, requestedAtMs, releasedAtMs, refused, lost, untilMs } = operation;
    if (releasedAtMs !== undefined) {
      // A release also resolves when the lease expires.
      const isConfirmed = lost === undefined && releasedAtMs < untilMs;
      return isConfirmed && this.faults.overlapping(requestedAtMs, releasedAtMs) === undefined
        ? releasedAtMs
        : undefined;
    }
    if (refused === undefined || this.failed(operation)) return undefined;
    const withdrawnMs = this.afterRunning(refused.atMs);
    const isInterrupted =
      this.faults.overlapping(requestedAtMs, withdrawnMs) !== undefined ||
      this.wasPaused(process, refused.atMs, withdrawnMs) ||
      (this.history.deaths.get(process) ?? Infinity) <= withdrawnMs;
    return isInterrupted ? undefined : withdrawnMs;
  }

  /** The time at which `promptMs` without stalls have passed since `fromMs`. */
  afterRunning(fromMs: number): number {
    return this.#stalls.afterCalm(fromMs, this.options.promptMs);
  }
}
