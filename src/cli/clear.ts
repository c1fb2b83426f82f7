/** `holdfast clear NAME`: allows a scheduled job to run again in the current period. */
import type { JobSchedule } from "../core/jobs/job.ts";
import type { JobPeriod } from "../core/jobs/period.ts";
import { type LockManager, LockTimeoutError } from "../index.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { printJson, printMessage } from "./output.ts";
import { describePeriod, readSchedule } from "./schedule.ts";
import { chooseStore, scopeOf, withLocks } from "./store.ts";

type Cleared = JobPeriod | "hold" | "busy" | null;

export async function clear(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  const cleared = await withLocks(store, (locks) => clearName(locks, name, readSchedule(given)));
  if (cleared === "busy")
    throw new Failure(EXIT.busy, `cannot clear ${name} while it is held. Wait for the run to finish.`);
  if (given.has("json")) {
    await printJson(cleared === null ? [] : [{ name, period: cleared === "hold" ? null : cleared.key }]);
  } else if (cleared === null) {
    await printMessage(`${name} has no run to clear${scopeOf(store)}`);
  } else {
    const what = cleared === "hold" ? "the minimum hold" : describePeriod(cleared);
    await printMessage(`cleared ${what} of ${name}; the next attempt will run`);
  }
  return EXIT.ok;
}

async function clearName(locks: LockManager, name: string, schedule: JobSchedule | undefined): Promise<Cleared> {
  try {
    const period = await locks.clearJob(name, schedule);
    if (period !== null) return period;
  } catch (error) {
    if (error instanceof LockTimeoutError) return "busy";
    throw error;
  }
  // --once and --at-least leave a minimum hold instead of a record.
  const { held } = await locks.query({ name });
  if (held.some(({ isReleased }) => !isReleased)) return "busy";
  const evicted = await Promise.all(held.map(({ token }) => locks.evict(name, token ?? 0n, { graceMs: 0 })));
  return evicted.includes(true) ? "hold" : null;
}
