/** Holdfast as a user's program uses it, on any engine. */
import type { Engine, HeldLock } from "../src/index.ts";
import { openLockManager } from "../src/core/locks/lock-manager.ts";
import type { Lock } from "./addition.ts";

export async function holdfastLock(engine: Engine, ttlMs: number): Promise<Lock> {
  // What `connect` does for an engine, without the list of all engines: browsers could not load it.
  const locks = await openLockManager(engine, { ttlMs });
  let held: HeldLock | undefined;
  return {
    acquire: async () => (held = await locks.acquire("lock")),
    release: async () => await held?.release(),
  };
}
