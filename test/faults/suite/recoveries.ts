/**
 * The pauses after restarts, failovers and flushes. Within one, requests may wait or fail. The other checks apply from its
 * end, and the store must not claim to be recovering at any other time.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Check, HistoryEvent, Operation, Violation } from "../../../engine-kit/history/index.ts";
import type { History, Span } from "../../../engine-kit/history/operation.ts";
import { Timeline } from "../../../engine-kit/history/timeline.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import type { Deployment } from "./deployment.ts";
import { type Limit, LIMITS } from "./limits.ts";
import { FLIGHT } from "./workloads/single-flights.ts";

export type Cause = "restart" | "failover" | "flush";

/** An event after which the store may withhold grants. It ends when exactly one server accepts writes again. */
export interface Closure extends Span {
  readonly name: string;
  readonly cause: Cause;
  /** Whether a name is on the affected server. Default: every name is. */
  readonly affects?: ((name: string) => boolean) | undefined;
  /** A flush whose roll call no fault of a connection or a killed client has disturbed. Default: false. */
  readonly isRollCallComplete?: boolean;
  /** Whether the former primary served its open connections until the end. Default: false. */
  readonly hasFormerPrimary?: boolean;
  /** The lease of the requests that wait across it, which prolongs their pause. Default: at most `recoveryMs`. */
  readonly contestedTtlMs?: number;
}

export interface FirstGrant {
  /** The name of the closure. */
  readonly name: string;
  /** Since its end. Undefined if the run ended first. */
  readonly afterMs: number | undefined;
}

/** The documented default. The suite does not import it, so that a change of the product's cannot pass unnoticed. */
export const DEFAULT_RECOVERY_MS = 30_000;
/** How long clients may need to reconnect and notice the event. An uptime is rounded by less than this. */
export const NOTICE_MS = 2_500;
/** How long a roll call may take after the last subscriber is able to answer. */
const ROLL_CALL_MS = 1_000;
/** How the description of a pause begins in the history. */
export const PAUSE_AFTER = "the pause after";
/** The refusal of the recovery gate. `availability` judges the quarantine of Redlock's nodes, whose message is similar. */
const RECOVERING = /the store may have lost locks/;
const EXAMPLES = 3;

/** Resolves when a pause of `pauseMs` after `closure` must have ended. */
export async function untilOpen(closure: Closure | undefined, pauseMs: number = DEFAULT_RECOVERY_MS): Promise<void> {
  if (closure === undefined) return;
  await sleep(Math.max(0, closure.toMs + NOTICE_MS + pauseMs - systemClock.monotonicMs()));
}

export class Recoveries {
  readonly #closures: readonly Closure[];
  readonly #history: History;
  readonly #recoveryMs: number;
  readonly #roundingMs: number;

  constructor(
    closures: readonly Closure[],
    history: History,
    { recoveryMs = DEFAULT_RECOVERY_MS, roundingMs }: Pick<Deployment, "recoveryMs" | "roundingMs">,
  ) {
    this.#closures = closures;
    this.#history = history;
    this.#recoveryMs = recoveryMs;
    this.#roundingMs = roundingMs;
  }

  /** Adds each pause as a fault that delays requests, and through which holders must keep their locks. */
  addPausesTo(events: readonly HistoryEvent[]): HistoryEvent[] {
    const pauses = this.#closures.flatMap((closure, index): HistoryEvent[] => {
      const told = { process: "controller", fault: `pause ${index}` };
      const what = `${PAUSE_AFTER} ${closure.name}`;
      return [
        { ...told, kind: "disturbed", atMs: closure.fromMs, what, impact: "delay", breaksExclusion: false },
        {
          ...told,
          kind: "calmed",
          atMs: Math.min(this.#opensAtMs(closure, closure.contestedTtlMs), this.#history.endMs),
        },
      ];
    });
    return [...events, ...pauses].sort((left, right) => left.atMs - right.atMs);
  }

  /** Reports refusals that name a pause where none is due. No other fault excuses them. */
  needlessRefusals(): string[] {
    const needless = this.#history.operations.filter((operation) => {
      const { name, requestedAtMs, refused } = operation;
      if (refused === undefined || !RECOVERING.test(refused.message ?? "")) return false;
      const ttlMs = operation.ttlsMs?.[0] ?? 0;
      const explains = (closure: Closure): boolean =>
        closure.fromMs <= refused.atMs &&
        requestedAtMs <= this.#opensAtMs(closure, ttlMs) &&
        // A set fails as a whole, whichever of its names is affected.
        (operation.group !== undefined || (closure.affects?.(name) ?? true));
      return !this.#closures.some(explains);
    });
    if (needless.length === 0) return [];
    const examples = needless.slice(0, EXAMPLES).map(({ process, name, refused }) => {
      const second = ((refused?.atMs ?? 0) - this.#history.startMs) / 1_000;
      return `${process}'s for ${JSON.stringify(name)} at second ${second.toFixed(1)} (${refused?.message})`;
    });
    return [`the store refused ${needless.length} requests although no pause was due: ${examples.join("; ")}`];
  }

  /** The documented limit that excuses `violation`, if any. None excuses a lower token, except that of a load. */
  limitOf({ promise, operations: [first, second], fromMs }: Violation<Check>): Limit | undefined {
    if ((promise !== "S1" && promise !== "S2") || first === undefined || second === undefined) return undefined;
    const pauseMs = Math.max(this.#recoveryMs, second.ttlsMs?.[0] ?? 0);
    const leaseMs = Math.max(...(first.ttlsMs ?? []));
    // Only a lock that was requested before the end of a closure can have been lost in it.
    for (const closure of this.#closures.filter(({ toMs }) => first.requestedAtMs < toMs)) {
      if (isLoad(second) && this.#mayLoadAt(second.grantedAtMs, closure)) return LIMITS.loadDuringPause;
      if (promise !== "S1" || fromMs < closure.fromMs) continue;
      const isAfterPause = fromMs >= closure.fromMs + pauseMs;
      if (isAfterPause && leaseMs > pauseMs) return LIMITS.longLease;
      // Its last leases end after the pause, and a steal on the new primary does not wait for them.
      const mayOverlap = isAfterPause || first.steal === true || second.steal === true;
      if (closure.hasFormerPrimary && mayOverlap && fromMs < closure.toMs + leaseMs) return LIMITS.formerPrimary;
    }
    return undefined;
  }

  /** Steals, takeovers and loads of `singleFlight` do not count, and neither do requests whose grant may have been on its way. */
  firstGrants(): FirstGrant[] {
    const gated = this.#history.operations.filter((each) => !each.steal && !each.indirect && !isLoad(each));
    return this.#closures.map(({ name, fromMs, toMs, affects = () => true }) => {
      const counts = ({ requestedAtMs, grantedAtMs = -Infinity, name: lock }: Operation): boolean =>
        requestedAtMs > fromMs && grantedAtMs > toMs && affects(lock);
      const firstMs = gated
        .filter(counts)
        .reduce((earliestMs, { grantedAtMs = Infinity }) => Math.min(earliestMs, grantedAtMs), Infinity);
      return { name, afterMs: firstMs === Infinity ? undefined : Math.round(firstMs - toMs) };
    });
  }

  /** `singleFlight` does not wait for a pause, but it does wait for a roll call. */
  #mayLoadAt(atMs: number = Infinity, closure: Closure): boolean {
    return closure.isRollCallComplete !== true && closure.fromMs <= atMs && atMs <= this.#opensAtMs(closure);
  }

  /** The time by which the store must deliver grants with a lease of `ttlMs` again. */
  #opensAtMs({ cause, fromMs, toMs, isRollCallComplete = false }: Closure, ttlMs = 0): number {
    const { disturbances, stalls, absences } = this.#history;
    const laterOutages = disturbances.filter((each) => each.impact === "outage" && each.fromMs > toMs);
    const obstacles = new Timeline<Span>([...laterOutages, ...stalls.filter(({ isLocal }) => !isLocal)]);
    const noticedAtMs = obstacles.afterCalm(toMs, NOTICE_MS + this.#roundingMs);
    const latestMs = noticedAtMs + Math.max(this.#recoveryMs, ttlMs);
    if (cause !== "flush" || !isRollCallComplete || this.#hasErasedRevocation({ fromMs, toMs })) return latestMs;
    const frozen = absences.filter((each) => each.fromMs <= toMs + ROLL_CALL_MS && each.toMs >= fromMs);
    // A frozen subscriber that is killed never answers.
    const answeredAtMs = Math.max(toMs, ...frozen.map((each) => (this.#died(each.process) ? Infinity : each.toMs)));
    // An unanswered roll call counts as a loss.
    if (answeredAtMs >= fromMs + this.#recoveryMs) return latestMs;
    return Math.min(latestMs, obstacles.afterCalm(answeredAtMs, ROLL_CALL_MS));
  }

  /**
   * Whether a flush has deleted the record of an eviction or a steal before the holder had read it. That holder does not
   * restore its lock, and leaves the roll call unanswered so that it has time to stop.
   */
  #hasErasedRevocation({ fromMs, toMs }: Span): boolean {
    return this.#history.operations.some(
      ({ eviction, lost }) =>
        lost?.why === "expired" &&
        lost.atMs >= fromMs &&
        lost.atMs <= toMs + NOTICE_MS &&
        eviction !== undefined &&
        eviction.startedAtMs <= toMs,
    );
  }

  #died(process: string): boolean {
    return this.#history.deaths.has(process);
  }
}

function isLoad({ name }: Operation): boolean {
  return name.startsWith(FLIGHT);
}
