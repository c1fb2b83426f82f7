/**
 * The transfers in fixtures/hand-over-a60aa81.json. To write that file, pass the `dist` directory of the release:
 *
 *   node test/upgrade/hand-over-locks.ts RELEASE/dist > test/upgrade/fixtures/hand-over-a60aa81.json
 */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { ManualClock } from "../../src/testing/manual-clock.ts";

/** The manual clock makes the tokens the same in every run. */
export async function handOverLocks({ connect, memory }) {
  const locks = await connect(memory({ clock: new ManualClock() }));
  const recipes = [
    locks.mutex('video "7" é\n'),
    locks.readWriteLock("catalog").read,
    locks.semaphore("encoders", { permits: 3 }),
  ];
  const texts: string[] = [];
  for (const recipe of recipes) texts.push(await recipe.request((lock) => lock.handOver()));
  return { locks, texts };
}

if (process.argv[1] === import.meta.filename) {
  const load = (path) => import(pathToFileURL(join(process.argv[2], path)).href);
  const { texts } = await handOverLocks({ ...(await load("index.js")), ...(await load("engines/memory/index.js")) });
  process.stdout.write(`${JSON.stringify(texts, null, 2)}\n`);
}
