/** One replica's part in a trigger. The run has the trigger's key, so its claim keeps other replicas from repeating it. */
import { unlessAborted } from "../../runtime/abort.ts";
import type { JobOptions } from "../job.ts";
import type { SchedulerRules } from "../run/job-attempt.ts";
import { type Trigger, TRIGGER_TTL_MS } from "../records/job-records.ts";
import { warning } from "../checks/job-warnings.ts";
import { EXACT } from "../checks/lost-work.ts";
import { SCHEDULER } from "../run/scheduled-jobs.ts";
import { MAY_HAVE_RUN } from "./job-start.ts";
import { maxPollMsOf, type Next, poll } from "./polling.ts";
import { reportDeadRun, type ScheduledJob } from "./scheduled-job.ts";
import { WatchedCallback } from "./watched-callback.ts";

/** Reports every error, and never rejects. A replica that stops leaves the trigger to the others. */
export async function runTrigger(job: ScheduledJob, trigger: Trigger): Promise<void> {
  const { locks, requests, records, name, storedName, ticks, stop, warn } = job;
  const { clock } = requests;
  const tick = ticks(clock.wallMs(), EXACT);
  const reported = Promise.withResolvers<void>();
  const fail = (error: unknown): void => {
    job.fail(error, tick);
    if (job.shutdown.aborted) reported.resolve();
  };
  const isPending = async (): Promise<boolean> =>
    (await records.readTrigger(clock.wallMs()))?.runKey === trigger.runKey;

  async function mayRun(): Promise<boolean> {
    if (!(await isPending())) return false;
    const intactMs = await requests.engine.intactMs(records.claimName(`#${trigger.runKey}`));
    if (intactMs === undefined || intactMs >= clock.wallMs() - trigger.sinceMs) return true;
    warn(
      warning(
        "skipped",
        name,
        `${trigger.runKey} does not run, because ${MAY_HAVE_RUN}. Trigger it again if necessary.`,
      ),
    );
    await records.deleteTrigger();
    return false;
  }

  async function step(): Promise<Next> {
    if (!(await unlessAborted(isPending(), stop))) return "end";
    if ((await unlessAborted(requests.reads.holders(storedName), stop)).length > 0) return "poll";
    const run = new WatchedCallback(job, tick, fail);
    const result = await run.during(locks.oncePer(name, options, run.call));
    return result?.status === "running" ? "poll" : "end";
  }

  const rules: SchedulerRules = {
    startedBy: "trigger",
    mayWait: true,
    mayRun,
    onDeadRun: (deadRun) => reportDeadRun(job, deadRun),
  };
  const { ttlMs, maxHoldMs, graceMs, label, storeWaitMs } = job.options;
  const options = {
    ...({ ttlMs, maxHoldMs, graceMs, label, storeWaitMs, signal: stop, onWarning: warn } satisfies Partial<JobOptions>),
    period: TRIGGER_TTL_MS,
    runKey: trigger.runKey,
    [SCHEDULER]: rules,
  };
  requests.lifecycle.finishBeforeClose(reported.promise);
  await poll(job, { step, fail, maxPollMs: maxPollMsOf(tick), untilMs: trigger.sinceMs + TRIGGER_TTL_MS });
  reported.resolve();
}
