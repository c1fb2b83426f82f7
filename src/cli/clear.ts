/** `holdfast clear NAME`: allows a scheduled job to run again in the current period. */
import { describePeriod } from "../jobs/checks/job-warnings.ts";
import type { JobPeriod } from "../jobs/calendar/period.ts";
import { describeJob, forgetJob, type LockManager, LockTimeoutError } from "../index.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { hasEndedHere } from "./last-runs.ts";
import { listLocks } from "./listing.ts";
import { printJson, printMessage } from "./output.ts";
import { type GivenSchedule, scheduleSelector } from "./schedule.ts";
import { chooseStore, type Store, withLocks } from "./store.ts";

export async function clear(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  if (given.has("forget")) return await forget(store, name, given);
  const select = await scheduleSelector(given, name);
  const { cleared, isScheduled } = await withLocks(store, async (locks) => ({
    cleared: await clearName(locks, store, name, given, await select(locks)),
    isScheduled: (await describeJob(locks, name))?.isScheduled,
  }));
  if (given.has("json")) {
    await printJson(cleared === null ? [] : [{ name, period: cleared === "hold" ? null : cleared.key }]);
  } else if (cleared === null) {
    await printMessage(`${name} has no run to clear`);
  } else {
    const what = cleared === "hold" ? "the minimum hold" : describePeriod(cleared);
    const next = isScheduled ? "its replicas run it again only after 'holdfast trigger'" : "the next attempt will run";
    await printMessage(`cleared ${what} of ${name}; ${next}`);
  }
  return EXIT.ok;
}

async function forget(store: Store, name: string, given: Arguments): Promise<number> {
  const wasKnown = await withLocks(store, (locks) => forgetJob(locks, name)).catch((error: unknown) => {
    throw error instanceof LockTimeoutError ? stillHeld(name) : error;
  });
  if (given.has("json")) await printJson(wasKnown ? [{ name, period: null }] : []);
  else await printMessage(wasKnown ? `removed ${name} from the list of jobs` : `${name} is not a known job`);
  return EXIT.ok;
}

function stillHeld(name: string): Failure {
  const advice =
    "Wait for the run to finish. If it is stuck, stop it with 'holdfast evict'; 'holdfast show' gives its token.";
  return new Failure(EXIT.busy, `cannot clear ${name} while it is held. ${advice}`);
}

async function clearName(
  locks: LockManager,
  store: Store,
  name: string,
  given: Arguments,
  schedule: GivenSchedule | undefined,
): Promise<JobPeriod | "hold" | null> {
  const held = (await listLocks(locks, { name })).filter(({ token }) => token !== null);
  if (held.some(({ isReleased }) => !isReleased)) throw stillHeld(name);
  // --at-least leaves a minimum hold. The store reports an eviction's grace period and an ownership transfer
  // in the same way, and ending one of those would admit a second holder.
  const mayEnd = held.every(({ token }) => schedule === undefined && hasEndedHere(store, name, token));
  if (!mayEnd && !given.has("force")) {
    const reason = held.some(({ state }) => state === "evicted")
      ? "is reserved while its evicted holder stops"
      : "is kept by a minimum hold or an ownership transfer";
    throw new Failure(EXIT.busy, `${name} ${reason}. If its holder has stopped, add --force.`);
  }
  const evicted = await Promise.all(held.map(({ token }) => locks.evict(name, token ?? 0n, { graceMs: 0 })));
  try {
    return (await locks.clearJob(name, schedule)) ?? (evicted.includes(true) ? "hold" : null);
  } catch (error) {
    throw error instanceof LockTimeoutError ? stillHeld(name) : error;
  }
}
