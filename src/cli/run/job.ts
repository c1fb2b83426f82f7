/** `holdfast run --once-per`: runs the command unless its period is used up, and reports the outcome. */
import type { JobOptions } from "../../core/jobs/job.ts";
import type { LockManager } from "../../index.ts";
import { EXIT, Failure, QuietExit } from "../exit-codes.ts";
import { say } from "../report.ts";
import { describePeriod, describeStatus } from "../schedule.ts";
import { type Holding, holdingOne } from "./holding.ts";
import type { RunOptions } from "./options.ts";

/** Resolves to 0 after a successful run. Every other outcome is a `Failure` that carries the exit code. */
export async function runJob(
  locks: LockManager,
  { name, verbose, quiet, busyCode }: RunOptions,
  options: JobOptions,
  work: (holding: Holding) => Promise<number | Failure>,
): Promise<number> {
  const result = await locks.oncePer(name, options, async (lock, period) => {
    const end = await work(holdingOne(lock));
    if (end === EXIT.ok) return;
    const failure = end instanceof Failure ? end : new QuietExit(end);
    const next = options.retryFailed
      ? "the next attempt will retry it"
      : "the period is used up; 'holdfast clear' allows a rerun";
    if (verbose) say(`${name}: ${describePeriod(period)} ran and failed with exit code ${failure.exitCode}; ${next}`);
    throw failure;
  });
  if (result.status === "ran") {
    if (verbose) say(`${name}: ${describePeriod(result.period)} ran`);
    return EXIT.ok;
  }
  // Cron mails any output, so only dropped work is reported by default.
  const isSkipped = result.status === "running" && result.skipped;
  if (!verbose && (!isSkipped || quiet)) throw new QuietExit(busyCode);
  const detailed = result.status === "done" ? await locks.jobStatus(name, options).catch(() => null) : null;
  throw new Failure(busyCode, `${name}: ${describeStatus(detailed?.status === "done" ? detailed : result)}`);
}
