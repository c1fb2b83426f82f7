/** Refuses two schedules with one name on one manager. Each would claim ticks of the other, and neither would notice. */
import type { Requests } from "../../core/locks/manager/requests.ts";
import { ConfigError, printable } from "../../runtime/errors.ts";
import type { ScheduledJob } from "./scheduled-job.ts";

/** The last schedule of each stored name. */
const schedulesOf = new WeakMap<Requests, Map<string, ScheduledJob>>();

/**
 * Runs `schedule`, or rejects with `ConfigError`. A schedule whose signal has aborted starts no further run, so a hot
 * reload need not wait for its last one.
 */
export async function asOnlySchedule(job: ScheduledJob, schedule: () => Promise<void>): Promise<void> {
  const { requests, storedName, stop } = job;
  if (stop.aborted) return await schedule();
  const schedules = schedulesOf.get(requests) ?? new Map<string, ScheduledJob>();
  if (schedules.get(storedName)?.stop.aborted === false) throw duplicateError(storedName);
  schedulesOf.set(requests, schedules.set(storedName, job));
  try {
    await schedule();
  } finally {
    if (schedules.get(storedName) === job) schedules.delete(storedName);
  }
}

function duplicateError(name: string): ConfigError {
  return new ConfigError(
    printable(
      `job ${JSON.stringify(name)} is already scheduled on this lock manager, and each tick would run only one of ` +
        "the callbacks. Give each job its own name. To replace a schedule, abort its signal first.",
    ),
  );
}
