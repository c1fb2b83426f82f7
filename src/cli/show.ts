/** `holdfast show NAME`: the holders and waiters, the current period of a scheduled job, and the last local run. */
import { NotSupportedError } from "../runtime/errors.ts";
import { type Arguments, readName } from "./arguments.ts";
import { EXIT } from "./exit-codes.ts";
import { describeLastRun } from "./last-runs.ts";
import { inOrder, tableOf, toJson } from "./lock-table.ts";
import { lookOf, print, printJson } from "./output.ts";
import { describeStatus, readSchedule, statusToJson } from "./schedule.ts";
import { withoutSecrets } from "./secrets.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, scopeOf, withLocks } from "./store.ts";

export async function show(given: Arguments): Promise<number> {
  const name = readName(given, 1);
  const store = chooseStore(given, process.env);
  const [infos, job] = await withLocks(store, (locks) =>
    Promise.all([
      locks.query({ name }).then(inOrder),
      locks.jobStatus(name, readSchedule(given)).catch(ignoreUnsupported),
    ]),
  );
  if (given.has("json")) {
    await printJson([...infos.map((info) => toJson(info, Date.now())), ...(job ? [statusToJson(name, job)] : [])]);
    return EXIT.ok;
  }
  const lastRun = describeLastRun(store, name);
  const lines = tableOf(infos, Date.now(), lookOf(process.env));
  if (infos.length === 0) lines.push(printable(withoutSecrets(`${name} is free${scopeOf(store)}`)));
  if (job !== null) lines.push(printable(describeStatus(job)));
  if (lastRun !== undefined) lines.push(lastRun);
  await print(`${lines.join("\n")}\n`);
  return EXIT.ok;
}

/** A third-party engine need not support scheduled jobs. */
function ignoreUnsupported(error: unknown): null {
  if (error instanceof NotSupportedError) return null;
  throw error;
}
