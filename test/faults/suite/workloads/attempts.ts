/**
 * A name that nobody waits for, so that no queue can explain a refusal. The attempt that follows a release finds the
 * lock busy only if another client has taken it, or if the release was not applied.
 */
import type { Actor } from "../actor.ts";
import type { Workload } from "./workload.ts";

export const attempts: Workload = {
  isMostlyIdle: true,
  async round(actor, random) {
    await actor.pause(random.between(0, 4_000));
    const name = actor.name("attempt:lock");
    const wasHeld = await tryToHold(actor, name, random.between(0, 1_000));
    if (wasHeld) await tryToHold(actor, name, 0);
  },
};

async function tryToHold(actor: Actor, name: string, holdMs: number): Promise<boolean> {
  const held = await actor.acquire({ name }, () => actor.locks.tryAcquire(name, { ttlMs: actor.setting.ttlMs }));
  if (held === null) return false;
  await actor.hold(held, holdMs);
  await actor.release(held);
  return true;
}
