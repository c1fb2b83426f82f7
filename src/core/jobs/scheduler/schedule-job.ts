/** `scheduleJob`: checks its arguments, and starts a `TickRun` at each tick. */
import { ConfigError, NotSupportedError } from "../../../runtime/errors.ts";
import { checkName, checkObject, describe } from "../../locks/options.ts";
import { checkExpression, loadTicks, type Tick, type Ticks, type TickSchedule } from "../cron.ts";
import { markersOf } from "../hold-markers.ts";
import type { JobCallback, JobWarning, ScheduledJobs, ScheduleJobOptions } from "../job.ts";
import { findJob } from "../job-directory.ts";
import { JobRecords } from "../job-records.ts";
import { failed } from "../job-warnings.ts";
import { checkSchedule } from "../schedule.ts";
import { checkJobRequest, processWarnings, RUN_OPTIONS } from "../scheduled-jobs.ts";
import { type ScheduledJob, TickRun } from "./tick-run.ts";
import { ticksAfter } from "./tick-timer.ts";

/**
 * Runs `callback` at each tick of a cron expression, on one of the replicas that make this call. An unavailable store
 * is retried until the next tick. A failed or skipped run is reported to `onError` or as a warning, and the schedule
 * continues. It keeps the process alive.
 * @param locks A lock manager, or a wrapper that forwards `oncePer` and `jobStatus`.
 * @returns Resolves when `signal` aborts or the manager closes, after a run in progress has ended.
 * @throws `ConfigError` or `TypeError` for an invalid argument; `NotSupportedError` without scheduled jobs;
 * `ClosedError` if the manager is already closed. It rejects only at the start.
 * @example
 * import { connect, scheduleJob } from "holdfast";
 *
 * const locks = await connect("sqlite:./locks.db");
 * const nightly = { cron: "0 3 * * *", timeZone: "Europe/Berlin", catchUpMs: 3_600_000 };
 * const schedule = scheduleJob(locks, "report", nightly, async (lock, period) => console.log(period.key));
 * // … at shutdown:
 * await locks.close({ finishMs: 20_000 });
 * await schedule;
 */
export async function scheduleJob(
  locks: ScheduledJobs,
  name: string,
  options: ScheduleJobOptions,
  callback: JobCallback<unknown>,
): Promise<void> {
  checkArguments(name, options, callback);
  const { catchUpMs = 0, onError: _, ...jobOptions } = options;
  const { requests, storedName } = await findJob(locks, name);
  const { clock, engine, keeper, lifecycle, nesting } = requests;
  if (lifecycle.closing.aborted) return;
  const startMs = clock.wallMs();
  checkJobRequest(requests, name, jobOptions);
  const schedule = checkSchedule(jobOptions, startMs) as TickSchedule;
  const records = new JobRecords(markersOf(engine), storedName);
  await checkHasJobs(locks, name);
  const loading = loadTicks(schedule);
  clock.pauseDuring?.(loading);
  const ticks = await loading;

  const stop = AbortSignal.any(options.signal ? [options.signal, lifecycle.closing] : [lifecycle.closing]);
  const job = {
    locks,
    clock,
    name,
    records,
    schedule,
    options: jobOptions,
    callback,
    stop,
    ...reporters(name, options),
  };
  const latest = ticks(startMs, { isExact: true });
  const mayCatchUp = catchUpMs > 0 && startMs - latest.startMs <= catchUpMs;
  // The runs outlive any lock under which the schedule was started.
  await keeper.during(nesting.outside(() => runTicks(job, ticks, latest, mayCatchUp)));
}

/** A tick does not wait for the previous run, so that the ticks behind a hung run are reported as skipped. */
async function runTicks(job: ScheduledJob, ticks: Ticks, latest: Tick, mayCatchUp: boolean): Promise<void> {
  const running = new Set<Promise<void>>();
  const track = (run: Promise<void>): void => {
    running.add(run);
    void run.then(() => running.delete(run));
  };
  if (mayCatchUp) track(new TickRun(job, latest).runIfMissed());
  for await (const tick of ticksAfter(job, ticks, latest)) track(new TickRun(job, tick).run());
  await Promise.all(running);
}

function checkArguments(name: string, options: ScheduleJobOptions, callback: unknown): void {
  if (typeof options !== "object" || options === null || typeof callback !== "function") {
    throw new TypeError(
      'scheduleJob takes a lock manager, a name, options such as { cron: "0 3 * * *" }, and a callback',
    );
  }
  checkName(name);
  checkObject(options, ["cron", "timeZone", "catchUpMs", "onError", "maxDelayMs", ...RUN_OPTIONS]);
  const { cron, catchUpMs = 0, onError } = options;
  checkExpression(cron);
  if (onError !== undefined && typeof onError !== "function") throw new TypeError("onError must be a function");
  if (typeof catchUpMs !== "number" || !(catchUpMs >= 0)) {
    throw new ConfigError(`catchUpMs must be 0 or more milliseconds; received ${describe(catchUpMs)}`);
  }
}

/** A manager from `holdfast/slim` may lack jobs. Any other rejects the empty expression instead, before any I/O. */
async function checkHasJobs(locks: ScheduledJobs, name: string): Promise<void> {
  try {
    await locks.jobStatus(name, { cron: "" });
  } catch (error) {
    if (error instanceof NotSupportedError) throw error;
  }
}

/** A listener that throws or rejects must not end the schedule or the process. */
function reporters(name: string, { onError, onWarning }: ScheduleJobOptions): Pick<ScheduledJob, "warn" | "fail"> {
  const warnProcess = processWarnings(name);
  const notify = async (listener: string, call: () => unknown): Promise<void> => {
    try {
      await call();
    } catch (error) {
      warnProcess(failed(name, listener, error));
    }
  };
  const warn = (warning: JobWarning): void => void notify("onWarning", () => (onWarning ?? warnProcess)(warning));
  const fail = (error: unknown, tick: Tick): void => {
    if (onError === undefined) warn(failed(name, `period ${tick.key}`, error));
    else void notify("onError", () => onError(error, tick));
  };
  return { warn, fail };
}
