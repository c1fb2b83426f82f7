/** Acquires all the given locks, reports that, and waits to be killed. */
import type { HeldLock } from "../../../src/index.ts";
import { engineFor, type EngineSpec } from "./deployment.ts";
import type { HoarderMessage } from "./hoarder.ts";
import { product } from "./product.ts";

/** Earlier releases release a lock whose handle is garbage collected. */
const held: HeldLock[] = [];

process.on("message", ({ spec, names }: HoarderMessage) => void take(spec, names));

async function take(spec: EngineSpec, names: readonly string[]): Promise<void> {
  const locks = await product(".").connect(engineFor(spec));
  await Promise.allSettled(names.map(async (name) => held.push(await locks.acquire(name))));
  for (const name of names) locks.acquire(name).catch(() => {}); // each has a waiter, too
  process.send?.(held.length);
}
