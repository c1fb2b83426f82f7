/** A process that connects, locks a name, releases it and exits at once, without closing its manager. */
import { setTimeout as sleep } from "node:timers/promises";
import { historyFile, HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { Actor } from "./actor.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { engineFor } from "./deployment.ts";
import type { ClientConfig } from "./messages.ts";
import { product } from "./product.ts";

const { name: visitor, historyPath, spec, setting } = JSON.parse(process.argv[2] ?? "{}") as ClientConfig;
const recorder = new HistoryRecorder(visitor, historyFile(historyPath));
const newManager = () => product(".").connect(engineFor(spec), { lazy: true });
const locks = await newManager();
const actor = new Actor({ locks, newManager, clock: systemClock, recorder, setting, register: async () => false });

// The first lock opens the connections, so the second takes the path of a warm client.
for (const name of [`${visitor}:first`, visitor]) {
  const held = await actor.acquire({ name, indirect: true }, () => locks.acquire(name, { ttlMs: setting.ttlMs }));
  if (held === null) break;
  await sleep(20);
  await actor.release(held);
}
process.exit(actor.surprises.length === 0 ? 0 : 1);
