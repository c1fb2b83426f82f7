/** `holdfast show NAME`: the holders and waiters, the current period of a scheduled job, and the last run. */
import { describeJob } from "../index.ts";
import { NotSupportedError } from "../runtime/errors.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT } from "./exit-codes.ts";
import { describeJobHealth, healthToJson } from "./job-table.ts";
import { describeLastRun } from "./last-runs.ts";
import { inOrder, tableOf, toJson } from "./lock-table.ts";
import { lookOf, print, printJson } from "./output.ts";
import { describePeriod, describeStatus, scheduleSelector, statusToJson } from "./schedule.ts";
import { withoutSecrets } from "./secrets.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, scopeOf, withLocks } from "./store.ts";

export async function show(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  const select = await scheduleSelector(given, name);
  const [infos, job, summary] = await withLocks(store, (locks) =>
    Promise.all([
      locks.query({ name }).then(inOrder),
      select(locks)
        .then((schedule) => locks.jobStatus(name, schedule))
        .catch(ignoreUnsupported),
      describeJob(locks, name).catch(ignoreUnsupported),
    ]),
  );
  if (given.has("json")) {
    const jobs = job === null ? [] : [{ ...statusToJson(name, job), ...(summary && healthToJson(summary)) }];
    await printJson([...infos.map((info) => toJson(info, Date.now())), ...jobs]);
    return EXIT.ok;
  }
  const lastRun = describeLastRun(store, name);
  const lines = tableOf(infos, Date.now(), lookOf(process.env));
  if (infos.length === 0) lines.push(printable(withoutSecrets(`${name} is free${scopeOf(store)}`)));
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

/** A third-party engine need not support scheduled jobs. */
function ignoreUnsupported(error: unknown): null {
  if (error instanceof NotSupportedError) return null;
  throw error;
}
