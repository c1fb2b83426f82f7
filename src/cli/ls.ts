/** `holdfast ls [PREFIX]`: the locks that are held or waited for. */
import type { Arguments } from "./arguments.ts";
import { listLocks } from "./listing.ts";
import { watchLocks } from "./live-table.ts";
import { tableOf, toJson } from "./lock-table.ts";
import { outputStyleOf, printJson, printLines } from "./output.ts";
import { say } from "./report.ts";
import { chooseStore, withLocks } from "./store.ts";

const MAX_ROWS = 100_000;

export async function ls(given: Arguments): Promise<number> {
  const [prefix] = given.positionals;
  const json = given.has("json");
  const store = chooseStore(given, process.env);
  return await withLocks(store, async (locks) => {
    if (given.has("watch")) return await watchLocks(locks, store, prefix);
    const infos = await listLocks(locks, { prefix, limit: MAX_ROWS });
    if (json) await printJson(infos.map((info) => toJson(info, Date.now())));
    else if (infos.length > 0) await printLines(await tableOf(infos, Date.now(), outputStyleOf(process.env)));
    // An empty list often means that the wrong store was selected.
    else say(`no locks in ${store.shown}`);
    if (infos.length === MAX_ROWS) say(`only the first ${MAX_ROWS} entries are listed. Use PREFIX to narrow the list.`);
    return 0;
  });
}
