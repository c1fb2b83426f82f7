/**
 * `holdfast show NAME`: the holders and waiters, what the holders also hold or wait for, the current period of a
 * scheduled job, and the last runs.
 */
import { describePeriod } from "../jobs/checks/job-warnings.ts";
import { describeJob, type LockInfo, type LockManager } from "../index.ts";
import { NotSupportedError } from "../runtime/errors.ts";
import { withoutSecrets } from "../runtime/secrets.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT } from "./exit-codes.ts";
import { type Activity, activityOf } from "./holder-activity.ts";
import { describeJobHealth, healthToJson, runsToJson } from "./job-table.ts";
import { describeLastRun } from "./last-runs.ts";
import { type ListedLock, listLocks } from "./listing.ts";
import { holderOf, tableOf, toJson } from "./lock-table.ts";
import { outputStyleOf, print, printJson } from "./output.ts";
import { describeStatus, scheduleSelector, statusToJson } from "./schedule.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, withLocks } from "./store.ts";

export async function show(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  const select = await scheduleSelector(given, name);
  const [{ infos, activities }, job, summary] = await withLocks(store, (locks) =>
    Promise.all([
      readQueue(locks, name),
      select(locks)
        .then((schedule) => locks.jobStatus(name, schedule))
        .catch(ignoreUnsupported),
      describeJob(locks, name).catch(ignoreUnsupported),
    ]),
  );
  if (given.has("json")) {
    const jobs =
      job === null
        ? []
        : [{ ...statusToJson(name, job), ...(summary && { ...healthToJson(summary), runs: runsToJson(summary) }) }];
    const rows = infos.map((info) => {
      const activity = activities.get(info);
      return { ...toJson(info, Date.now()), ...(activity && activityToJson(activity)) };
    });
    await printJson([...rows, ...jobs]);
    return EXIT.ok;
  }
  const lastRun = describeLastRun(store, name);
  const lines = await tableOf(infos, Date.now(), outputStyleOf(process.env));
  if (infos.length === 0) lines.push(printable(withoutSecrets(`${name} is free`)));
  lines.push(...describeActivities(activities));
  if (job !== null) {
    // A failed attempt with --retry-failed leaves its period due, and so does `clear`.
    const wasAttempted = job.status === "due" && job.period.key === summary?.lastRun?.period;
    lines.push(printable(wasAttempted ? `${describePeriod(job.period)} is due again` : describeStatus(job)));
  }
  if (summary !== null) lines.push(...describeJobHealth(summary).map(printable));
  if (lastRun !== undefined) lines.push(lastRun);
  await print(`${lines.join("\n")}\n`);
  return EXIT.ok;
}

async function readQueue(
  locks: LockManager,
  name: string,
): Promise<{ infos: ListedLock[]; activities: Map<LockInfo, Activity> }> {
  const infos = await listLocks(locks, { name });
  // An evicted holder may still be running.
  const holders = infos.filter(({ state }) => state === "held" || state === "evicted");
  return { infos, activities: await activityOf(locks, holders) };
}

function activityToJson({ holds, waitsFor }: Activity): Record<string, unknown> {
  return { holds: holds && holds.map(({ name, token }) => ({ name, token: String(token) })), waitsFor };
}

function describeActivities(activities: Map<LockInfo, Activity>): string[] {
  const lines: string[] = [];
  for (const [info, { holds, waitsFor }] of activities) {
    const holder = `${holderOf(info)} (token ${info.token})`;
    for (const { name, token } of holds ?? []) lines.push(`${holder} also holds ${printable(name)} (token ${token})`);
    for (const name of waitsFor ?? []) lines.push(`${holder} is waiting for ${printable(name)}`);
  }
  if ([...activities.values()].some(({ holds, waitsFor }) => holds === null || waitsFor === null))
    lines.push("could not read all locks to find what the holders also hold or are waiting for");
  return lines;
}

/** A third-party engine need not support scheduled jobs. */
function ignoreUnsupported(error: unknown): null {
  if (error instanceof NotSupportedError) return null;
  throw error;
}
