/** Chooses the bounds for a program and runs the history checker with them. */
import { assemble } from "../../engine-kit/history/assemble.ts";
import { starvation } from "../../engine-kit/history/checks/starvation.ts";
import { draw } from "../../engine-kit/history/drawing.ts";
import { checkHistory, type HistoryEvent, type Violation } from "../../engine-kit/history/index.ts";
import { groupBy, pendingEndMs } from "../../engine-kit/history/operation.ts";
import type { ImpactSpan } from "./impacts.ts";
import { MAX_LATENCY_MS } from "./network.ts";
import type { Complaint, Observer } from "./observer.ts";
import { nameOf, type Program, type Step } from "./program.ts";
import type { Shape } from "./setting.ts";

/** Enough to open a subscription or create a container, queue, and confirm the lease. */
const HANDOFF_ROUND_TRIPS = 8;
/** A lost wake-up may delay a waiter, and a lost eviction notice a holder, by one renewal interval. */
const KEEP_ALIVE_MS = 10_000;
const STARVATION_MS = 15_000;
/** The checks that do not depend on timeouts being generous. */
const WITH_SHORT_LEASES = /^(S\d|L\d|order|min-hold|job-once|campaign)$/;

/** How long a handoff may take with default leases. */
export function promptMsOf({ steps }: Program, { timersMs = 0 }: Shape): number {
  const distanceMs = Math.max(0, ...steps.map((step) => step.oneWayMs ?? 0));
  const latencyMs = distanceMs + Math.max(MAX_LATENCY_MS, ...steps.map((step) => step.upToMs ?? 0));
  const readMs = Math.max(0, ...steps.map((step) => step.everyMs ?? 0));
  const keepAliveMs = steps.some((step) => step.do === "deafen") ? KEEP_ALIVE_MS : 0;
  return HANDOFF_ROUND_TRIPS * (2 * latencyMs + readMs) + timersMs + keepAliveMs;
}

export function check(
  { events, errors }: Observer,
  program: Program,
  shape: Shape,
  impacts: readonly ImpactSpan[],
): Complaint[] {
  const { steps, setup } = program;
  const isShort = setup?.leases !== "default";
  const promptMs = promptMsOf(program, shape);
  // L1 counts a lock as free when no holder is visible, which these steps make untrue.
  const reserves = steps.some((step) => step.do === "set" || step.minHoldMs || step.renewals || step.transferTo >= 0);
  const graceMs = steps.some((step) => step.graceMs > 0) ? (shape.minGraceMs ?? 0) : 0;
  const { violations } = checkHistory(events, {
    complete: true,
    passesOnWithinMs: isShort && !reserves ? shape.passesOnMs + graceMs : undefined,
    strict: {
      leaseMs: shape.ttlMs,
      expiryLagMs: Math.max(shape.expiryLagMs ?? 0, graceMs),
      minHoldLagMs: shape.minHoldLagMs,
      waiterLeaseMs: mustDropKilledWaiters(program, shape) ? 0 : shape.waiterLeaseMs,
      promptMs,
      processOrder: shape.features.includes("order"),
      evictionNoticeMs: promptMs,
    },
  });
  const found = isShort
    ? violations.filter(({ promise }) => WITH_SHORT_LEASES.test(promise))
    : [...violations, ...starved(events, program, shape)];
  // Job records are documented to survive the loss of a minority only, and only while a client copies them.
  const emptied = shape.losesData ? steps.filter((step) => step.do === "restart").length : 0;
  const mayLoseRecords = emptied > 0 && (isShort || impacts.some(({ impact }) => impact === "outage"));
  // An operation that `SimulatedClient.call` recorded waits for no lock.
  const isCall = ({ operations: [first] }: Violation): boolean => first?.name.endsWith("()");
  return found
    .filter((violation) => violation.promise !== "L1" || !(isCall(violation) || followsStops(violation, events, shape)))
    .filter((violation) => !(setup?.lazy && isConnecting(violation, events, promptMs)))
    .filter(({ promise }) => !(promise === "job-once" && mayLoseRecords))
    .map((violation) => ({
      check: violation.promise,
      text: [violation.promise, violation.text, errors.get(violation.operations[0]?.id)].filter(Boolean).join(": "),
      atMs: violation.fromMs,
      requestIds: violation.operations.map(({ id }) => id),
      draw: () => draw(assemble(events), violation),
    }));
}

/** A lazy manager's first call also connects and checks the server, for which it gets the time of one more handoff. */
function isConnecting(
  { promise, operations, toMs }: Violation,
  events: readonly HistoryEvent[],
  promptMs: number,
): boolean {
  if (promise !== "prompt-grant") return false;
  const own = assemble(events).operations.filter(
    ({ process, name }) => process === operations[0].process && name !== "connect()",
  );
  return toMs <= Math.min(...own.map(({ requestedAtMs }) => requestedAtMs)) + 2 * promptMs;
}

/** After a fault of a server or a connection, the store may be unable to tell that a waiter has disconnected. */
function mustDropKilledWaiters({ steps }: Program, shape: Shape): boolean {
  const isDisturbing = (step: Step): boolean => "server" in step || ["reset", "deafen", "pause"].includes(step.do);
  return shape.dropsDisconnectedWaiters === true && !steps.some(isDisturbing);
}

/** A waiter that is killed or paused keeps its place for a lease, so the bound of L1 starts again at that moment. */
function followsStops({ operations, fromMs, toMs }: Violation, events: readonly HistoryEvent[], shape: Shape): boolean {
  const requests = assemble(events).operations.filter(({ name }) => name === operations[0].name);
  const wasWaiting = ({ victim, atMs }: HistoryEvent): boolean =>
    requests.some((each) => each.process === victim && each.requestedAtMs <= atMs && atMs <= pendingEndMs(each));
  const stops = events.filter(
    (event) =>
      ["killed", "stopped"].includes(event.kind) && event.atMs > fromMs && event.atMs < toMs && wasWaiting(event),
  );
  const timesMs = [fromMs, ...stops.map(({ atMs }) => atMs), toMs];
  return timesMs.slice(1).every((atMs, index) => atMs - timesMs[index] <= shape.passesOnMs);
}

/** Redlock takes turns among processes, not requests, so only names with one request per process at a time are checked. */
function starved(events: readonly HistoryEvent[], { steps, setup }: Program, shape: Shape): Violation[] {
  const names = steps.filter((step) => step.repeatMs > STARVATION_MS).map((step) => nameOf(step.name));
  const crowded = steps.filter((step) => step.count > 1).map((step) => nameOf(step.name));
  if (names.length === 0 || setup?.unfair) return [];
  const history = assemble(events);
  return [...groupBy(history.operations, ({ name }) => name)]
    .filter(([name]) => names.includes(name) && !(shape.quarantineMs !== undefined && crowded.includes(name)))
    .flatMap(([, operations]) => [...starvation(operations, history, { fromMs: 0, toMs: Infinity }, STARVATION_MS)])
    .map((violation) => ({ ...violation, promise: "starvation" }));
}
