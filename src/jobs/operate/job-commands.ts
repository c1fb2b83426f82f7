/** An operator's commands. None of them takes the job's lock, so they also work while a run is in progress. */
import { ConfigError, printable } from "../../runtime/errors.ts";
import { JOB_RECORD_PREFIX } from "../../core/contract/markers.ts";
import { newRequestId } from "../../core/contract/name.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import { checkName } from "../../core/locks/options.ts";
import { bookkeepingRequest } from "../records/bookkeeping-request.ts";
import { markersOf } from "../records/hold-markers.ts";
import type { ScheduledJobs } from "../job.ts";
import { findJob } from "../wrappers.ts";
import { JobRecords } from "../records/job-records.ts";
import { announceTrigger } from "../records/trigger-log.ts";

/** Serializes the commands for all jobs. */
const LOCK_NAME = `${JOB_RECORD_PREFIX}commands`;
/** Outlasts the default lease of a command that has crashed. */
const LOCK_WAIT_MS = 60_000;
const RUN_KEY_ID_LENGTH = 8;

/**
 * Makes one replica that schedules the job run it once, even if it is paused. The run starts after the next poll (see
 * `triggerPollMs`), or after a run in progress, and its callback receives the latest tick. It is not retried. A trigger
 * replaces one that is still waiting, and expires after a day.
 * @returns The key under which `describeJob` lists the run, as soon as the trigger is stored.
 * @throws `ConfigError` unless `scheduleJob` has scheduled the job on replicas that poll for triggers.
 * @example
 * import { connect, describeJob, triggerJob } from "holdfast";
 *
 * const locks = await connect("sqlite:./locks.db");
 * const job = await describeJob(locks, "report");
 * if (job?.isFailed) await triggerJob(locks, "report");
 * await locks.close();
 */
export async function triggerJob(locks: ScheduledJobs, name: string): Promise<string> {
  return await command(locks, name, async (records, { clock, client, engine }, storedName) => {
    const { schedule, history } = await records.readState();
    if (schedule === null) throw unknownJob(name);
    if (history?.value.scheduledMs === undefined) {
      throw refusal(
        name,
        "has no replica to trigger, because scheduleJob does not run it. Start it with a new run key.",
      );
    }
    if (history.value.ignoresTriggers) {
      throw refusal(
        name,
        "cannot be triggered, because its replicas do not poll for triggers: their triggerPollMs is 0, " +
          "which is the default on Neon and Upstash. Restart them with a triggerPollMs such as 5000.",
      );
    }
    const runKey = `trigger-${newRequestId(clock).slice(0, RUN_KEY_ID_LENGTH)}`;
    await records.writeTrigger(runKey, client);
    await announceTrigger(markersOf(engine), storedName, runKey, client);
    return runKey;
  });
}

/**
 * Keeps the job's ticks and retries from starting on any host, until `resumeJob`. A run in progress continues, and
 * triggers, run keys and backfills still run. Resolves to false if the job was already paused.
 * @throws `ConfigError` unless the store has a schedule for the job.
 */
export async function pauseJob(locks: ScheduledJobs, name: string): Promise<boolean> {
  return await command(locks, name, async (records, { client }) => {
    if ((await records.readPause()) !== null) return false;
    const { schedule } = await records.readState();
    if (schedule === null) throw unknownJob(name);
    if (schedule.runKey !== undefined) throw refusal(name, "has no schedule to pause, because it only uses run keys");
    await records.writePause(client);
    return true;
  });
}

/**
 * Ends a pause. The job continues with its next tick, and earlier ones are neither caught up nor reported. Resolves to
 * false if the job was not paused.
 * @throws `ConfigError` if the store has no record of the job.
 */
export async function resumeJob(locks: ScheduledJobs, name: string): Promise<boolean> {
  return await command(locks, name, async (records, { client, clock }) => {
    if ((await records.readPause()) === null) {
      if ((await records.readState()).schedule === null) throw unknownJob(name);
      return false;
    }
    await records.endPause(clock.wallMs(), client);
    return true;
  });
}

async function command<T>(
  locks: ScheduledJobs,
  name: string,
  work: (records: JobRecords, requests: Requests, storedName: string) => Promise<T>,
): Promise<T> {
  checkName(name);
  const { requests, storedName } = await findJob(locks, name);
  const records = new JobRecords(markersOf(requests.engine), storedName);
  const resolved = bookkeepingRequest(requests, LOCK_NAME, LOCK_WAIT_MS);
  return await requests.keeper.during(requests.scoped(resolved, () => work(records, requests, storedName)));
}

function unknownJob(name: string): ConfigError {
  return refusal(name, "is not recorded in this store. Check its name and the store's URL.");
}

function refusal(name: string, problem: string): ConfigError {
  return new ConfigError(printable(`job ${JSON.stringify(name)} ${problem}`));
}
