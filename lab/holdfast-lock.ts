/** Holdfast as an application uses it, on any engine. */
import type { Engine, HeldLock } from "../src/index.ts";
import { openLockManager } from "../src/core/locks/lock-manager.ts";
import type { Lock } from "./increment.ts";

export async function holdfastLock(engine: Engine, ttlMs: number): Promise<Lock> {
  // Equivalent to `connect(engine)`, but without the engine registry, which browsers cannot load.
  const locks = await openLockManager(engine, { ttlMs });
  let held: HeldLock | undefined;
  return {
    acquire: async () => (held = await locks.acquire("lock")),
    release: async () => await held?.release(),
  };
}
