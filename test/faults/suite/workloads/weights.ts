/** Semaphore requests of different weights, with timeouts, minimum holds, ownership transfers and evictions. */
import type { RecordedWish } from "../../../../engine-kit/history/index.ts";
import type { Actor, Held } from "../actor.ts";
import type { SeededRandom } from "../random.ts";
import { evictHolders } from "./recipes.ts";
import type { Workload } from "./workload.ts";

const PERMITS = 10;
const WEIGHTS = [1, 1, 2, 3, 4, 6, PERMITS];

export const weights: Workload = {
  lanes: 2,
  needs: ({ traits }) => traits.weights === true,
  async round(actor, random) {
    const { ttlMs, stepMs, traits } = actor.setting;
    const name = actor.name("weights:pool");
    const weight = random.pick(WEIGHTS);
    const minHoldMs = traits.minHold && random.chance(0.05) ? Math.round(stepMs / 8) : 0;
    const wish: RecordedWish = { name, mode: "shared", limit: PERMITS, weight };
    const semaphore = actor.locks.semaphore(name, { permits: PERMITS, weight, ttlMs, minHoldMs });
    const waitMs = random.chance(0.2) ? random.between(1, stepMs / 4) : 3 * stepMs;
    const held = await actor.acquire({ ...wish, minHoldMs }, () =>
      random.chance(0.15) ? semaphore.tryAcquire() : semaphore.acquire({ waitMs }),
    );
    if (held !== null) await use(actor, random, held, wish);
    else if (random.chance(0.05))
      await evictHolders(actor, name, 0).catch((error: unknown) => void actor.explain(error));
    await actor.pause(random.between(0, stepMs / 10));
  },
};

async function use(actor: Actor, random: SeededRandom, held: Held, wish: RecordedWish): Promise<void> {
  const { ttlMs, stepMs, traits } = actor.setting;
  await actor.hold(held, random.between(0, random.chance(0.03) ? stepMs : 40));
  if (!traits.handOver || !random.chance(0.05)) return await actor.release(held);
  held.request.reserving(ttlMs);
  held.request.releasing();
  const text = await held.lock.handOver({ ttlMs }).catch((error: unknown) => void actor.explain(error));
  held.request.released();
  if (text === undefined) return;
  const taken = await actor.acquire({ ...wish, indirect: true }, () => actor.locks.takeOver(text, { ttlMs }));
  if (taken !== null) await use(actor, random, taken, wish);
}
