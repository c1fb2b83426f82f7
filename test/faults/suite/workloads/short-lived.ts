/** Managers that connect, lock or lead once, and close, so that new connections meet every state of the servers. */
import { ACCOUNTS } from "./contention.ts";
import { leadOnce } from "./elections.ts";
import type { Workload } from "./workload.ts";

export const shortLivedManagers: Workload = {
  async round(actor, random) {
    const { ttlMs, stepMs } = actor.setting;
    await actor.pause(random.between(0, 2 * stepMs));
    if (actor.finishing.aborted) return;
    const locks = await actor.newManager();
    if (random.chance(0.4)) {
      await leadOnce(actor, locks, `election:${actor.recorder.newId()}`, 10);
    } else {
      const name = actor.name(random.pick(ACCOUNTS));
      // The request waits for its connection first, and has no order with those of the client's main manager.
      const held = await actor.acquire({ name, indirect: true }, () => locks.acquire(name, { ttlMs, waitMs: stepMs }));
      if (held !== null) {
        await actor.hold(held, random.between(0, 200));
        await actor.release(held);
      }
    }
    await locks.close();
  },
};
