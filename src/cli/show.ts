/**
 * `holdfast show NAME`: the holders and waiters, what the holders wait for, the current period of a scheduled job, and
 * the last runs.
 */
import { describePeriod } from "../jobs/checks/job-warnings.ts";
import { describeJob, type LockInfo, type LockManager } from "../index.ts";
import { systemClock } from "../runtime/clock.ts";
import { NotSupportedError } from "../runtime/errors.ts";
import { withoutSecrets } from "../runtime/secrets.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT } from "./exit-codes.ts";
import { describeJobHealth, healthToJson, runsToJson } from "./job-table.ts";
import { describeLastRun } from "./last-runs.ts";
import { holderOf, inOrder, tableOf, toJson } from "./lock-table.ts";
import { outputStyleOf, print, printJson } from "./output.ts";
import { describeStatus, scheduleSelector, statusToJson } from "./schedule.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, withLocks } from "./store.ts";

/** Finding the requests of a holder takes a scan of all names, which must not hold up the rest of the report. */
const MAX_SCAN_MS = 2_000;

export async function show(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  const select = await scheduleSelector(given, name);
  const [{ infos, waits }, job, summary] = await withLocks(store, (locks) =>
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
    const rows = infos.map((info) => ({
      ...toJson(info, Date.now()),
      ...(waits.has(info) && { waitsFor: waits.get(info) }),
    }));
    await printJson([...rows, ...jobs]);
    return EXIT.ok;
  }
  const lastRun = describeLastRun(store, name);
  const lines = await tableOf(infos, Date.now(), outputStyleOf(process.env));
  if (infos.length === 0) lines.push(printable(withoutSecrets(`${name} is free`)));
  for (const [info, names] of waits) {
    for (const other of names ?? [])
      lines.push(`${holderOf(info)} (token ${info.token}) is waiting for ${printable(other)}`);
  }
  if ([...waits.values()].includes(null))
    lines.push("could not read all locks to find what the holders are waiting for");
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

/** `waits` has the names that each running holder waits for, or null if that is unknown. */
async function readQueue(
  locks: LockManager,
  name: string,
): Promise<{ infos: LockInfo[]; waits: Map<LockInfo, string[] | null> }> {
  const infos = inOrder(await locks.query({ name }));
  const holders = infos.filter(({ token, isReleased }) => token !== null && !isReleased);
  if (holders.length === 0) return { infos, waits: new Map() };
  const tooLate = new Promise<undefined>((resolve) => systemClock.after(MAX_SCAN_MS, () => resolve(undefined)));
  const all = await Promise.race([locks.query().catch(() => undefined), tooLate]);
  const inside = all?.pending.filter(({ holding }) => holding?.some((held) => held.name === name)) ?? [];
  const waitsOf = ({ token }: LockInfo): string[] | null => {
    const own = inside.filter(({ holding }) => holding?.some((held) => held.name === name && held.token === token));
    if (own.length === 0 && (all === undefined || all.truncated === true)) return null;
    return [...new Set(own.map((request) => request.name))].sort();
  };
  return { infos, waits: new Map(holders.map((holder) => [holder, waitsOf(holder)])) };
}

/** A third-party engine need not support scheduled jobs. */
function ignoreUnsupported(error: unknown): null {
  if (error instanceof NotSupportedError) return null;
  throw error;
}
