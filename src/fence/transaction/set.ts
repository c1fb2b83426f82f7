/** Runs a callback under several locks, with the semantics of `locks.request`. */
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import type { LockManager } from "../../lock-manager.ts";
import { FOR_CALLBACK, HeldLockSet, type LockSet } from "../../core/locks/recipes/lock-set.ts";
import type { AcquireOptions } from "../../core/locks/options.ts";
import { isCausedBy } from "../../runtime/abort.ts";
import { systemClock } from "../../runtime/clock.ts";
import { LockLostError } from "../../runtime/errors.ts";

/** Makes a graceful shutdown wait for the callback, and lets deadlock detection see it. */
const RUN_INSIDE = Symbol.for("holdfast.runInside");
type Scoped = LockSet & { [RUN_INSIDE]?: <T>(run: () => Promise<T>) => Promise<T> };

/** `names` must be distinct and in byte order. */
export async function requestAll<T>(
  locks: LockManager,
  names: readonly string[],
  options: AcquireOptions,
  run: (set: LockSet) => Promise<T>,
): Promise<T> {
  if (typeof locks.acquireAll !== "function") return await requestEach(locks, names, options, run, []);
  const forCallback = { ...options, [FOR_CALLBACK]: {} };
  const set: Scoped = await locks.acquireAll(names, forCallback);
  try {
    return await (set[RUN_INSIDE]?.(() => run(set)) ?? run(set));
  } catch (error) {
    throw lossOf(set, error) ?? error;
  } finally {
    await set.release();
  }
}

function lossOf(set: LockSet, cause: unknown): LockLostError | undefined {
  try {
    set.assertHeld();
  } catch (loss) {
    if (loss instanceof LockLostError) return isCausedBy(cause, loss) ? loss : Object.assign(loss, { cause });
  }
  return undefined;
}

/** For a wrapper that has only `request`. The order is that of `acquireAll`, and the names share one `waitMs`. */
async function requestEach<T>(
  locks: LockManager,
  [name, ...rest]: readonly string[],
  options: AcquireOptions,
  run: (set: LockSet) => Promise<T>,
  held: readonly HeldLock[],
): Promise<T> {
  if (name === undefined) return await run(new HeldLockSet("exclusive", held));
  const untilMs = systemClock.monotonicMs() + (options.waitMs ?? 0);
  return await locks.request(name, options, (lock) => {
    const waitMs = options.waitMs && Math.max(0, Math.ceil(untilMs - systemClock.monotonicMs()));
    return requestEach(locks, rest, { ...options, waitMs }, run, [...held, lock]);
  });
}
