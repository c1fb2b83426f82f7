/** One client of weights-long.test.ts. It uses weights if its release has them, and records its history. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { historyFile, HistoryRecorder } from "../../engine-kit/history/index.ts";
import { SeededRandom } from "../faults/suite/random.ts";

const PERMITS = 10;
const [module, url, id, rounds, seed] = process.argv.slice(2);
const locks = await (await import(module)).connect(url);
const recorder = new HistoryRecorder(id, historyFile(id));
process.send("connected");
await once(process, "message");

async function lane(random) {
  for (let n = 0; n < Number(rounds); n++) {
    const weight = locks.traits.weights ? random.pick([1, 2, 3, 4, 6, PERMITS]) : undefined;
    const minHoldMs = locks.traits.minHold && random.chance(0.05) ? 40 : 0;
    const semaphore = locks.semaphore("pool", { permits: PERMITS, minHoldMs, weight });
    const request = recorder.request({ name: "pool", mode: "shared", limit: PERMITS, weight, minHoldMs });
    const waitMs = random.chance(0.15) ? random.between(1, 30) : undefined;
    const lock = await (random.chance(0.1) ? semaphore.tryAcquire() : semaphore.acquire({ waitMs })).catch((error) => {
      if (error.code !== "LOCK_TIMEOUT") throw error;
      return null;
    });
    if (lock === null) request.refused("busy");
    else {
      request.granted(lock);
      await sleep(random.between(10, 50));
      request.releasing();
      await lock.release();
      request.released();
    }
    await sleep(random.between(0, 10));
  }
}

await Promise.all([0, 1, 2].map((n) => lane(new SeededRandom(Number(seed) + n))));
await locks.close();
process.disconnect();
