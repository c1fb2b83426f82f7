/**
 * What a replica does when its schedule starts: it records the schedule, reports the work that was lost before, and decides
 * whether to catch up the latest tick.
 */
import { unlessAborted } from "../../runtime/abort.ts";
import { bookkeepingRequest } from "../records/bookkeeping-request.ts";
import type { Tick } from "../calendar/cron.ts";
import type { JobWarning } from "../job.ts";
import { registerJob } from "../records/job-directory.ts";
import { isCrashLoop, type JobHistory, scheduledBy } from "../records/job-history.ts";
import { notRecorded, warning } from "../checks/job-warnings.ts";
import {
  type DeadRun,
  EXACT,
  findDeadRun,
  findMissedTicks,
  type MissedTicks,
  missedWarning,
  ticksBetween,
} from "../checks/lost-work.ts";
import { checkHostZone, ZoneConflictError } from "../checks/recorded-zone.ts";
import { describeSchedule, occurrenceAt } from "../calendar/schedule.ts";
import { inTurn } from "./lanes.ts";
import { maxPollMsOf, type Next, poll } from "./polling.ts";
import { reportDeadRun, type ScheduledJob } from "./scheduled-job.ts";

/** A host whose clock is ahead writes its claim this much before the tick, without a warning about its clock. */
const MAX_SKEW_MS = 10_000;

export const MAY_HAVE_RUN = "the store may have lost the record of its run";

interface Plan {
  readonly catchesUp: boolean;
  /** Another replica may be about to run a tick that looks missed. */
  readonly isPremature: boolean;
  readonly deadRun: DeadRun | undefined;
  readonly warning: JobWarning | undefined;
  /** Present if the history has to change. */
  readonly update: { readonly version: number; readonly history: JobHistory } | undefined;
}

/** Whether the store may have lost a claim of `tick`, so that its absence proves nothing. */
export async function mayHaveLostClaim(job: ScheduledJob, tick: Tick, history: JobHistory): Promise<boolean> {
  const { requests, records, schedule } = job;
  const { id } = await occurrenceAt(schedule, tick.startMs);
  const intactMs = await requests.engine.intactMs(records.claimName(id));
  const sinceMs = Math.max(tick.startMs - MAX_SKEW_MS, history.scheduledMs ?? 0);
  return intactMs === undefined || intactMs < requests.clock.wallMs() - sinceMs;
}

export class JobStart {
  readonly #job: ScheduledJob;
  /** The latest tick at the start. */
  readonly #tick: Tick;
  /** The replica's own timer has the ticks from this time on. */
  readonly #untilMs: number;
  #catchesUp = false;

  constructor(job: ScheduledJob, tick: Tick) {
    this.#job = job;
    this.#tick = tick;
    this.#untilMs = job.watchedFromMs;
  }

  /** Resolves to whether the tick is to be caught up. Rejects only with `ZoneConflictError`. */
  async run(): Promise<boolean> {
    const { requests, name, stop, warn } = this.#job;
    const step = (): Promise<Next> =>
      unlessAborted(
        inTurn(requests, () => this.#step()),
        stop,
      );
    const fail = (error: unknown): void => {
      if (error instanceof ZoneConflictError) throw error;
      warn(notRecorded(name, "the schedule", error));
    };
    await poll(this.#job, { step, fail, maxPollMs: maxPollMsOf(this.#tick), untilMs: Infinity });
    return this.#catchesUp;
  }

  async #step(): Promise<Next> {
    const { requests, storedName, stop } = this.#job;
    stop.throwIfAborted();
    const plan = await this.#plan();
    if (plan.isPremature) return "poll";
    if (plan.update === undefined) return this.#carryOut(plan);
    if ((await requests.reads.holders(storedName)).length === 0) {
      const request = { ...bookkeepingRequest(requests, storedName, 0), ifAvailable: true, signal: stop };
      return await requests.scoped(request, async (lock) => {
        if (lock === null) return "poll";
        const current = await this.#plan();
        lock.assertHeld();
        return await this.#carryOut(current);
      });
    }
    // From the next tick on, a run records and reports the same.
    return requests.clock.wallMs() < this.#tick.endMs ? "poll" : "end";
  }

  /** Reports first, because nothing repeats a report that the history counts as made. */
  async #carryOut({ catchesUp, deadRun, warning, update }: Plan): Promise<Next> {
    const { requests, records, storedName, warn } = this.#job;
    if (deadRun !== undefined) reportDeadRun(this.#job, deadRun);
    if (warning !== undefined) warn(warning);
    if (update !== undefined) {
      await records.writeHistory(
        update.version,
        update.history,
        this.#tick.endMs - this.#tick.startMs,
        requests.client,
      );
      await registerJob(requests, storedName);
    }
    this.#catchesUp = catchesUp;
    return "end";
  }

  async #plan(): Promise<Plan> {
    const { requests, records, name, storedName, schedule, usesHostZone } = this.#job;
    const state = await records.readState();
    const nowMs = requests.clock.wallMs();
    if (usesHostZone) await checkHostZone(name, schedule, state.schedule, nowMs);
    const stored: JobHistory = state.history?.value ?? {
      name: storedName,
      schedule,
      latest: null,
      lastSuccessMs: null,
    };
    const missed = await findMissedTicks(records, stored, this.#untilMs);
    const isPremature = missed !== undefined && nowMs - missed.last.startMs < maxPollMsOf(missed.last);
    const { catchesUp, reported, warning } = await this.#decide(stored, missed, nowMs);
    const deadRun = findDeadRun(name, stored);

    const firstMs =
      catchesUp && stored.latest?.startMs !== this.#tick.startMs ? this.#tick.startMs : Math.floor(nowMs) + 1;
    const isSame = describeSchedule(stored.schedule) === describeSchedule(schedule);
    const history: JobHistory = {
      ...scheduledBy(stored, requests.engine.traits),
      schedule,
      scheduledMs: isSame ? (stored.scheduledMs ?? stored.latest?.startMs ?? firstMs) : firstMs,
      ...(reported && { reportedMs: Math.min(reported.last.startMs + 1, firstMs) }),
      ...(deadRun && stored.run && { run: { ...stored.run, wasReported: true } }),
    };
    const isCurrent = JSON.stringify(history) === JSON.stringify(stored);
    const update = isCurrent ? undefined : { version: (state.history?.version ?? 0) + 1, history };
    return { catchesUp, isPremature: isPremature && !catchesUp, deadRun, warning, update };
  }

  async #decide(
    history: JobHistory,
    missed: MissedTicks | undefined,
    nowMs: number,
  ): Promise<Pick<Plan, "catchesUp" | "warning"> & { readonly reported?: MissedTicks | undefined }> {
    const { name, options, catchUpMs, schedule } = this.#job;
    const tick = this.#tick;
    const isRecent = catchUpMs > 0 && this.#untilMs - tick.startMs <= catchUpMs + 1;
    const report = (reported: MissedTicks | undefined, reason?: string) => ({
      reported,
      warning: reported && missedWarning(name, reported, reason),
    });
    if (nowMs >= tick.endMs) return { catchesUp: false, ...report(missed) };

    if (missed !== undefined && includes(missed, tick)) {
      if (!isRecent) return { catchesUp: false, ...report(missed, "it is older than catchUpMs") };
      if (!options.retryFailed && (await mayHaveLostClaim(this.#job, tick, history))) {
        return { catchesUp: false, ...report(missed, MAY_HAVE_RUN) };
      }
      return { catchesUp: true, ...report(without(missed, tick)) };
    }

    const { latest } = history;
    const isUnfinished =
      latest?.id === (await occurrenceAt(schedule, tick.startMs)).id && latest.outcome !== "succeeded";
    if (!options.retryFailed || !isRecent || !isUnfinished) return { catchesUp: false, ...report(missed) };
    if (missed !== undefined || !isCrashLoop(history, tick)) return { catchesUp: true, ...report(missed) };
    const text = `period ${tick.key} is not caught up, because crashes or shutdowns keep interrupting it`;
    return { catchesUp: false, warning: warning("skipped", name, text) };
  }
}

function includes({ ticks, first }: MissedTicks, { startMs }: Tick): boolean {
  return startMs >= first.startMs && ticks(startMs, EXACT).startMs === startMs;
}

/** A tick between two others stays in the range. */
function without(missed: MissedTicks, { startMs }: Tick): MissedTicks | undefined {
  const { ticks, first, last } = missed;
  if (last.startMs === startMs) return ticksBetween(ticks, first.startMs, startMs);
  return first.startMs === startMs ? ticksBetween(ticks, startMs + 1, last.startMs + 1) : missed;
}
