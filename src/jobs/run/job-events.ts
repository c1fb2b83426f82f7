/** The diagnostics channel `holdfast:job`. */
import { channel } from "node:diagnostics_channel";
import type { Requests } from "../../core/locks/manager/requests.ts";
import type { JobEvent } from "../job.ts";
import { nextStartDueMs, type Occurrence } from "../calendar/schedule.ts";

const events = channel("holdfast:job");

export function publishAttempt(
  requests: Requests,
  name: string,
  { schedule, period }: Occurrence,
  outcome: JobEvent["outcome"],
  durationMs?: number,
): void {
  if (!events.hasSubscribers) return;
  const { engine } = requests.engine.traits;
  const { startMs, endMs } = period;
  const nextSuccessDueMs =
    startMs === null || endMs === null ? undefined : nextStartDueMs(schedule, startMs, endMs) + 2 * (durationMs ?? 0);
  events.publish({ name, engine, period, outcome, durationMs, nextSuccessDueMs } satisfies JobEvent);
}
