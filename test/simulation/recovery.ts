/** What restarts, failovers and flushes may cost: a pause, and two holders only within a documented limit. */
import { assemble } from "../../engine-kit/history/assemble.ts";
import type { HistoryEvent, Operation } from "../../engine-kit/history/index.ts";
import { Timeline } from "../../engine-kit/history/timeline.ts";
import { LIMITS } from "../faults/suite/limits.ts";
import type { ImpactSpan } from "./impacts.ts";
import type { Complaint } from "./observer.ts";
import { describeStep, type Program, type Step } from "./program.ts";
import { DRIFT, type RollCall, type Shape } from "./setting.ts";

/** The documented default of `recoveryMs`. */
export const RECOVERY_MS = 30_000;
/** How long a client may need to reconnect and notice the event, and a new Redis to open. */
const NOTICE_MS = 2_500;
/** How long a roll call takes if every subscriber can answer, including the slowest round trips. */
const ROLL_CALL_MS = 1_000;
/** How long after its end a former primary's last grant may be delivered: the age that a check of the marker may have. */
const DELIVERY_MS = 1_000;
/** The part of S2 that depends on mutual exclusion. */
const DELIVERY_ORDER = "S2: the later of two holders";

/** The first calls of a lazy manager wait out the first two seconds of a Redis server. */
export function startupMsOf({ setup, steps }: Program, { hasGate }: Shape): number {
  return hasGate && setup?.lazy && steps.some((step) => step.do.startsWith("restart")) ? 2_000 : 0;
}

export function isDataLoss(step: Step): boolean {
  return ["restartEmpty", "failover", "flush"].includes(step.do);
}

/** The spans in which the store may withhold grants. `others` are those of the remaining faults, which delay a notice. */
export function pausesOf(program: Program, shape: Shape, others: readonly ImpactSpan[]): ImpactSpan[] {
  if (shape.hasGate !== true) return [];
  const { steps, setup } = program;
  const longestTtlMs = Math.max(RECOVERY_MS, ...steps.map((step) => step.ttlMs ?? 0));
  const obstacles = new Timeline(others.filter(({ impact }) => impact !== "none"));
  return steps.flatMap((step): ImpactSpan[] => {
    if (!isDataLoss(step) && step.do !== "restart") return [];
    const [fromMs, what] = [step.atMs, describeStep(step)];
    const replacedMs = fromMs + (step.servesMs ?? 0);
    const noticedMs = step.do === "restart" ? fromMs + step.ms + NOTICE_MS : obstacles.afterCalm(replacedMs, NOTICE_MS);
    const opensMs = noticedMs + longestTtlMs * (1 + 2 * DRIFT);
    if (step.do === "restart") return [{ fromMs, toMs: opensMs, impact: "delay", what }];
    // Holders restore their locks as soon as a client has noticed the flush, which an idle one does at its next renewal.
    if (step.do === "flush" && setup?.leases === "default" && hasOnlyFlushes(steps))
      return [{ fromMs, toMs: fromMs + longestTtlMs / 3 + ROLL_CALL_MS, impact: "delay", what, losesData: true }];
    return [
      { fromMs, toMs: noticedMs, impact: "outage", what, losesData: true },
      { fromMs, toMs: opensMs, impact: "delay", what },
    ];
  });
}

interface Played {
  readonly events: readonly HistoryEvent[];
  /** When the steps began. */
  readonly startMs: number;
  readonly rollCalls: readonly RollCall[];
}

/** Separates the violations of mutual exclusion that a limit excuses. */
export function applyLimits(
  found: readonly Complaint[],
  { steps }: Program,
  shape: Shape,
  { events, startMs, rollCalls }: Played,
): { complaints: Complaint[]; excuses: string[] } {
  const losses = steps.filter(isDataLoss);
  if (losses.length === 0 || found.length === 0) return { complaints: [...found], excuses: [] };
  const { operations } = assemble(events);
  const excuseOf = ({ check, text, atMs, requestIds = [] }: Complaint): string | undefined => {
    if (check !== "S1" && !text.startsWith(DELIVERY_ORDER)) return undefined;
    const holders = operations.filter(({ id }) => requestIds.includes(id));
    const late = holders.toSorted((left, right) => left.grantedAtMs - right.grantedAtMs).at(-1);
    for (const loss of losses) {
      const lostAtMs = startMs + loss.atMs;
      if (loss.do === "flush" && holders.some((holder) => missedRollCall(holder, lostAtMs, rollCalls)))
        return LIMITS.unsubscribedHolder;
      // The tokens of a pause's successors are in order, however long the lost leases last.
      if (check !== "S1" || atMs <= lostAtMs) continue;
      const replacedAtMs = lostAtMs + (loss.servesMs ?? 0);
      const pauseMs = Math.max(RECOVERY_MS, late.ttlsMs?.[0] ?? shape.ttlMs);
      const lost = holders.filter((holder) => holder !== late && holder.requestedAtMs < replacedAtMs);
      if (lost.length === 0) continue;
      if (loss.servesMs > 0 && late.grantedAtMs < replacedAtMs + DELIVERY_MS) return LIMITS.formerPrimary;
      if (atMs - lostAtMs < pauseMs * (1 - 2 * DRIFT)) continue;
      const leaseMs = Math.max(...lost.flatMap(({ ttlsMs }) => ttlsMs ?? shape.ttlMs));
      if (leaseMs > pauseMs) return LIMITS.longLease;
      if (loss.servesMs > 0 && atMs < replacedAtMs + leaseMs * (1 + 2 * DRIFT)) return LIMITS.formerPrimary;
    }
    return undefined;
  };
  return {
    complaints: found.filter((complaint) => excuseOf(complaint) === undefined),
    excuses: found.flatMap((complaint) => excuseOf(complaint) ?? []),
  };
}

/** Whether the request was in progress at the flush, and its process had no subscription at the roll call that followed. */
function missedRollCall(request: Operation, flushedAtMs: number, rollCalls: readonly RollCall[]): boolean {
  if (request.requestedAtMs > flushedAtMs || (request.releasedAtMs ?? Infinity) < flushedAtMs) return false;
  return rollCalls.find(({ atMs }) => atMs >= flushedAtMs)?.subscribers.includes(request.process) === false;
}

/** Whether no other fault can keep a subscriber from answering. */
function hasOnlyFlushes(steps: readonly Step[]): boolean {
  const isObstacle = (step: Step): boolean =>
    "server" in step ? step.do !== "flush" : ["pause", "kill", "reset", "deafen"].includes(step.do);
  return !steps.some(isObstacle);
}
