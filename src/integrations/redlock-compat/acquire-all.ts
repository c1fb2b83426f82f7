/** Acquires the Holdfast locks of any number of resources. */
import { type ForCallback, HeldLockSet, MAX_NAMES } from "../../core/locks/recipes/lock-set.ts";
import type { AcquireOptions, HoldfastError, LockManager, LockSet } from "../../index.ts";
import { systemClock } from "../../runtime/clock.ts";
import { isPause } from "./errors.ts";
import { RUN_INSIDE, runInside } from "./timed-lock.ts";

const SHORT_WAIT_MS = 1_000;

type Options = AcquireOptions & ForCallback & { readonly waitMs: number };

/** `redlock` does not limit the number of resources. The parts are acquired in the order that one set would use. */
export async function acquireAll(locks: LockManager, names: readonly string[], options: Options): Promise<LockSet> {
  if (names.length <= MAX_NAMES) return await acquireSet(locks, names, options);
  const sorted = [...new Set(names)].sort((left, right) => Buffer.compare(Buffer.from(left), Buffer.from(right)));
  const untilMs = systemClock.monotonicMs() + options.waitMs;
  const parts: LockSet[] = [];
  try {
    while (sorted.length > 0) {
      const waitMs = Math.max(0, Math.floor(untilMs - systemClock.monotonicMs()));
      parts.push(await acquireSet(locks, sorted.splice(0, MAX_NAMES), { ...options, waitMs }));
    }
  } catch (error) {
    await Promise.all(parts.map((part) => part.release()));
    throw error;
  }
  const set = new HeldLockSet(
    "exclusive",
    parts.flatMap((part) => part.locks),
  );
  return Object.defineProperty(set, RUN_INSIDE, { value: (work: () => Promise<unknown>) => runInsideAll(parts, work) });
}

async function runInsideAll([part, ...rest]: readonly LockSet[], work: () => Promise<unknown>): Promise<unknown> {
  // Each lock of a part adds stack frames.
  await Promise.resolve();
  return await (part === undefined ? work() : runInside(part, () => runInsideAll(rest, work)));
}

/** `waitMs` includes the round trips, so a short wait could end before the store has answered. `waitMs: 0` cannot. */
async function acquireSet(locks: LockManager, names: readonly string[], options: Options): Promise<LockSet> {
  if (options.waitMs === 0 || options.waitMs >= SHORT_WAIT_MS) return await locks.acquireAll(names, options);
  try {
    return await locks.acquireAll(names, { ...options, waitMs: 0 });
  } catch (busy) {
    if ((busy as HoldfastError).code !== "LOCK_TIMEOUT") throw busy;
    return await locks.acquireAll(names, options).catch((error: HoldfastError) => {
      // The store has just answered, so a wait that ends without another answer does not show an outage.
      throw error.code === "ENGINE_UNAVAILABLE" && !isPause(error) ? busy : error;
    });
  }
}
