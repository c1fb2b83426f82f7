/** L1 on a FIFO engine: no waiter starves while later requests for the same name are granted. */
import { pendingEndMs, type History, type Operation } from "../operation.ts";
import { Timeline } from "../timeline.ts";
import { duration, type Violation } from "../violation.ts";

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** A few later requests may pass legitimately: requests race to the store, and a waiter whose lease lapses queues again. */
const MAX_OVERTAKES = 16;

/** Requires both a long wait and many overtakes, so a slow machine or a long queue alone is never reported. */
export function* starvation(
  operations: readonly Operation[],
  { absences, disturbances, endMs }: History,
  period: Period,
  withinMs: number,
): Generator<Violation> {
  for (const waiter of operations) {
    const fromMs = Math.max(waiter.requestedAtMs, period.fromMs);
    const toMs = Math.min(pendingEndMs(waiter), period.toMs, endMs);
    if (toMs - fromMs <= withinMs || waiter.indirect === true) continue;
    const pauses = absences.filter(({ process }) => process === waiter.process);
    const faults = disturbances.filter(({ impact }) => impact !== "none");
    const calm = new Timeline<Period>([...faults, ...pauses]).longestCalm(fromMs, toMs);
    if (calm === undefined || calm.toMs - calm.fromMs <= withinMs) continue;
    const { length } = operations.filter(
      (other) =>
        other.requestedAtMs > calm.fromMs &&
        (other.grantedAtMs ?? Infinity) < calm.toMs &&
        !isLaterReader(other, waiter),
    );
    if (length <= MAX_OVERTAKES) continue;
    const text = `${waiter.process} waited for ${JSON.stringify(waiter.name)} for ${duration(calm.toMs - calm.fromMs)} while ${length} later requests were granted`;
    yield { promise: "L1", text, operations: [waiter], ...calm };
  }
}

/** Readers are granted together and learn of it in any order. Their tokens show the order in the store. */
function isLaterReader(other: Operation, waiter: Operation): boolean {
  return other.limit === Infinity && waiter.limit === Infinity && (other.token ?? 0n) > (waiter.token ?? Infinity);
}
