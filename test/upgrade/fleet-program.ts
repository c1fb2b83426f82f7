/** One client of mixed-fleet.test.ts. It increments a counter file under the lock and records its history. */
import { once } from "node:events";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { historyFile, HistoryRecorder } from "../../engine-kit/history/index.ts";

const SYNCHRONIZED_ROUNDS = 10;

const [module, url, id, rounds, clients] = process.argv.slice(2);
const locks = await (await import(module)).connect(url);
const recorder = new HistoryRecorder(id, historyFile(id));
process.send("connected");
await once(process, "message");

async function hold(mode, work) {
  const request = recorder.request({ name: "fleet", mode });
  await locks.request("fleet", { mode }, async (lock) => {
    request.granted(lock);
    await work(lock);
    request.releasing();
  });
  request.released();
}

for (let n = 0; n < Number(rounds); n++) {
  await hold("exclusive", async (lock) => {
    const count = Number(readFileSync("counter", "utf8"));
    await (n % 10 === 0 ? lock.renew() : sleep(2));
    writeFileSync("counter", String(count + 1));
  });
  // Without a queue, one release could finish all of its rounds before the other begins.
  if (n < SYNCHRONIZED_ROUNDS) {
    appendFileSync("turns", ".");
    while (readFileSync("turns").length < (n + 1) * Number(clients)) await sleep(2);
  }
  if (locks.traits.shared && n % 3 === 0) await hold("shared", () => sleep(2));
  await sleep(3);
}
await locks.close();
process.disconnect();
