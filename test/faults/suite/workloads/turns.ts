/** A queue in which every request waits for seconds, so that its order across processes is known without observing it. */
import type { Workload } from "./workload.ts";

const NAME = "turns:queue";

export const turns: Workload = {
  isMostlyIdle: true,
  lanes: 2,
  async round(actor, random) {
    const { ttlMs, stepMs } = actor.setting;
    const held = await actor.acquire({ name: NAME }, () =>
      actor.locks.acquire(NAME, { ttlMs, signal: actor.finishing }),
    );
    if (held === null) return await actor.pause(random.between(0, stepMs / 4));
    await actor.write(held);
    await actor.hold(held, random.between(0, 1_200));
    // A fault often ends a hold of this length, and the fence must then order this write and the next holder's.
    await actor.write(held);
    await actor.release(held);
  },
};
