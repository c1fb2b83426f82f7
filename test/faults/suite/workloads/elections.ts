/** Locks that are held across faults, elections, and the reads that must report both. */
import type { HeldLock, Leader, LockManager } from "../../../../src/index.ts";
import type { Actor } from "../actor.ts";
import { ACCOUNTS } from "./contention.ts";
import type { Workload } from "./workload.ts";

const ELECTION = "election:main";
export const LONG_HOLDS: readonly string[] = ["long:0", "long:1"];
const OBSERVE_EVERY_MS = 250;
/** How far an observer may be behind: its polling interval, and the time for a read or notification. */
const OBSERVER_LAG_MS = 2_000;

/** Holds locks for up to several leases while other clients wait for them. */
export const longHolds: Workload = {
  isMostlyIdle: true,
  async round(actor, random) {
    const { ttlMs, stepMs } = actor.setting;
    const name = random.pick(LONG_HOLDS);
    const held = await actor.acquire({ name }, () => actor.locks.acquire(name, { ttlMs, signal: actor.finishing }));
    if (held === null) return await actor.pause(random.between(0, stepMs / 4));
    await actor.hold(held, random.between(0, ttlMs > stepMs ? 16 * stepMs : 2 * ttlMs));
    await actor.release(held);
  },
};

/** The end of the run does not withdraw a candidate, so one that has silently stopped campaigning never finishes. */
export const elections: Workload = {
  isMostlyIdle: true,
  async round(actor, random) {
    await leadOnce(actor, actor.locks, ELECTION, random.between(0, 4 * actor.setting.stepMs));
    await actor.pause(random.between(0, 50));
  },
};

/** Frequent changes of leader. With long leases the name changes too, so a fault does not waive the checks for long. */
export const shortTerms: Workload = {
  async round(actor, random) {
    await leadOnce(actor, actor.locks, actor.name("election:short"), random.between(0, 300));
    await actor.pause(random.between(0, actor.setting.stepMs / 3));
  },
};

/** Calls `lead()` and serves one complete term of `termMs`. */
export async function leadOnce(actor: Actor, locks: LockManager, name: string, termMs: number): Promise<void> {
  // A candidate backs off after an outage, so it is not always in the queue.
  const campaign = () => actor.request({ name, indirect: true, group: name });
  let request = campaign();
  let state: "campaigning" | "leading" = "campaigning";
  let terms = 0;
  const campaignAgain = (): void => {
    request.released();
    request = campaign();
    state = "campaigning";
  };
  const serve = async (lock: HeldLock): Promise<void> => {
    // The previous term was lost just as its callback returned.
    if (state === "leading") campaignAgain();
    state = "leading";
    terms++;
    await actor.hold(actor.granted(lock, request), termMs);
    request.releasing();
    if (lock.signal.aborted) campaignAgain();
  };
  const why = await locks
    .election(name, { ttlMs: actor.setting.ttlMs })
    .lead(serve, { signal: new AbortController().signal })
    .then(
      () => (terms === 0 ? "lead() resolved without a term" : undefined),
      (error: Error) => `${actor.explain(error)}: ${error.message}`,
    );
  if (state === "campaigning") request.refused("ended");
  else request.released();
  if (why === undefined) return;
  if (!actor.finishing.aborted) actor.recorder.tell({ kind: "abandoned", name, why });
  await actor.pause(actor.setting.stepMs);
}

export const reads: Workload = {
  async round(actor, random) {
    const how = random.next();
    const name = random.chance(0.5) ? random.pick(LONG_HOLDS) : actor.name(random.pick(ACCOUNTS));
    const read = how < 0.4 ? readLeader(actor) : how < 0.97 ? query(actor, name) : queryAll(actor);
    await read.catch((error: unknown) => actor.explain(error));
    await actor.pause(random.between(0, actor.setting.stepMs / 4));
  },
};

async function readLeader({ locks, recorder }: Actor): Promise<void> {
  const report = recorder.reading(ELECTION, "leader()");
  report(tokensOf(await locks.election(ELECTION).leader()));
}

async function query({ locks, recorder }: Actor, name: string): Promise<void> {
  const report = recorder.reading(name, "query()");
  report((await locks.query({ name })).held.flatMap(({ token }) => token ?? []));
}

async function queryAll({ locks, recorder }: Actor): Promise<void> {
  const reports = LONG_HOLDS.map((name) => [name, recorder.reading(name, "listing")] as const);
  const { held } = await locks.query();
  for (const [name, report] of reports) report(held.flatMap((each) => (each.name === name ? (each.token ?? []) : [])));
}

/** Follows the election, and regularly records which leader it believes in. */
export const observers: Workload = {
  isMostlyIdle: true,
  async round(actor) {
    const { locks, recorder, clock, finishing: signal } = actor;
    let sampling: { cancel(): void } | undefined;
    const sample = (leader: Leader | null): void => {
      recorder.reading(ELECTION, "observe()", OBSERVER_LAG_MS)(tokensOf(leader));
      sampling = clock.after(2 * OBSERVE_EVERY_MS, () => sample(leader));
    };
    try {
      for await (const leader of locks.election(ELECTION).observe({ signal, everyMs: OBSERVE_EVERY_MS })) {
        sampling?.cancel();
        sample(leader);
      }
    } catch (error) {
      actor.explain(error);
    }
    sampling?.cancel();
    await actor.pause(OBSERVE_EVERY_MS);
  },
};

function tokensOf(leader: Leader | null): bigint[] {
  return leader === null ? [] : [leader.token];
}
