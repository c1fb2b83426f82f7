/** Mutexes, a read-write lock and a semaphore under contention, with timeouts, aborts, renewals and fenced writes. */
import type { RecordedRequest } from "../../../../engine-kit/history/index.ts";
import type { AcquireOptions, LockMode, NamedLock } from "../../../../src/index.ts";
import { sleep } from "../../../../src/runtime/clock.ts";
import { type Actor, Cancelled, type Held } from "../actor.ts";
import type { SeededRandom } from "../random.ts";
import type { Workload } from "./workload.ts";

const PERMITS = 3;
export const ACCOUNTS: readonly string[] = ["account-0", "account-1", "account-2", "account-3"];
/** The names of all other workloads contain a colon. */
export const NAMES: readonly string[] = ["page", "pool", ...ACCOUNTS];

interface Wish {
  readonly name: string;
  readonly mode: LockMode;
  readonly limit: number | undefined;
}

export const contention: Workload = {
  lanes: 4,
  async round(actor, random) {
    const wish = chooseWish(actor, random);
    const request = actor.request(wish);
    actor.pending.set(request, actor.clock.monotonicMs());
    try {
      await (random.chance(0.25) ? withCallback : withHandle)(actor, wish, request, random);
    } catch (error) {
      actor.pending.delete(request);
      actor.refused(request, error);
      await actor.pause(random.between(20, 150));
    }
    // New names come with long runs, in which an idle moment exposes a lost wake-up that more traffic would hide.
    await actor.pause(random.between(0, actor.setting.renameEveryMs === undefined ? 6 : 200));
  },
};

function chooseWish(actor: Actor, random: SeededRandom): Wish {
  const { shared, limits } = actor.setting.traits;
  const kind = random.next();
  if (shared && kind < 0.3)
    return { name: actor.name("page"), mode: random.chance(0.3) ? "exclusive" : "shared", limit: undefined };
  if (limits && kind < 0.55) return { name: actor.name("pool"), mode: "shared", limit: PERMITS };
  return { name: actor.name(random.pick(ACCOUNTS)), mode: "exclusive", limit: undefined };
}

function recipe({ locks, setting }: Actor, { name, mode, limit }: Wish): NamedLock {
  if (limit !== undefined) return locks.semaphore(name, { permits: limit });
  if (!setting.traits.shared) return locks.mutex(name);
  return locks.readWriteLock(name)[mode === "shared" ? "read" : "write"];
}

async function withHandle(actor: Actor, wish: Wish, request: RecordedRequest, random: SeededRandom): Promise<void> {
  const named = recipe(actor, wish);
  const lock = random.chance(0.15)
    ? await named.tryAcquire({ ttlMs: actor.setting.ttlMs })
    : await waiting(actor, random, (options) => named.acquire(options));
  actor.pending.delete(request);
  if (lock === null) return request.refused("busy");
  const held = actor.granted(lock, request);
  const writes = await work(actor, held, random);
  await actor.release(held);
  if (random.chance(0.05)) await lock.release();
  // The fence must reject this write once it has seen the next holder.
  if (writes && random.chance(0.05)) await actor.write(held);
}

async function withCallback(actor: Actor, wish: Wish, request: RecordedRequest, random: SeededRandom): Promise<void> {
  let isGranted = false;
  try {
    await waiting(actor, random, (options, onGrant) =>
      recipe(actor, wish).request(options, async (lock) => {
        isGranted = true;
        onGrant();
        actor.pending.delete(request);
        await work(actor, actor.granted(lock, request), random);
        request.releasing();
      }),
    );
  } catch (error) {
    if (!isGranted) throw error;
    request.lost(actor.explain(error) === "LOCK_LOST" ? String((error as { reason: unknown }).reason) : "closed");
  }
  request.released();
}

/** Calls `wait` with a timeout, with a signal that aborts unless `onGrant` is called first, or with neither. */
async function waiting<T>(
  { clock, setting }: Actor,
  random: SeededRandom,
  wait: (options: AcquireOptions, onGrant: () => void) => Promise<T>,
): Promise<T> {
  const { ttlMs, stepMs, renameEveryMs } = setting;
  const how = random.next();
  if (how < 0.2) return await wait({ ttlMs, waitMs: random.between(0, stepMs / 2) }, () => {});
  if (how < 0.3) {
    const cancel = new AbortController();
    const timer = clock.after(random.between(0, stepMs / 2), () => cancel.abort(new Cancelled("cancelled")));
    return await wait({ ttlMs, signal: cancel.signal }, () => timer.cancel()).finally(() => timer.cancel());
  }
  // Otherwise every lane would soon wait for the same abandoned long lease.
  const waitMs = renameEveryMs !== undefined && how < 0.95 ? renameEveryMs : undefined;
  return await wait({ ttlMs, waitMs }, () => {});
}

/** Resolves to whether the holder writes to the fenced resource. */
async function work(actor: Actor, held: Held, random: SeededRandom): Promise<boolean> {
  const { stepMs, traits } = actor.setting;
  const writes = held.lock.mode === "exclusive" && random.chance(0.6);
  if (writes) await actor.write(held);
  if (traits.lease === "lease" && random.chance(0.05)) await changeLease(actor, held, random);
  if (random.chance(0.03)) await actor.hold(held, random.between(0, 2 * stepMs));
  else if (random.chance(0.9)) await sleep(actor.clock, random.between(0, 15));
  // A holder that does not check its lock, or is paused after the check, relies on the fence.
  if (writes && random.chance(0.5)) await actor.write(held);
  return writes;
}

async function changeLease(actor: Actor, { lock, request }: Held, random: SeededRandom): Promise<void> {
  const ttlMs = Math.round(random.between(actor.setting.ttlMs / 2, actor.setting.maxTtlMs));
  request.renewing(ttlMs);
  await lock.renew({ ttlMs }).catch((error: unknown) => actor.explain(error));
  if (!lock.signal.aborted) request.look(lock);
}
