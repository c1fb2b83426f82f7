/**
 * The scenes in which locks are tested. Each runs with a naive lock, which violates a guarantee, and with Holdfast on
 * the same servers, which does not. No scene depends on the bug: a client that is not granted waits.
 */
import { runningTime } from "../../../engine-kit/expect.ts";
import type { Doors } from "./lock.ts";
import type { User } from "./user.ts";

/** The lease, or a monitor's timeout, in these scenes. */
export const TTL_MS = 300;
/** The time within which any possible grant has happened. */
const SOON_MS = 200;
/** A free lock that is not granted within this time never will be. */
export const NEVER_MS = 2_500;
export const HANG_MS = 30_000;

export interface Cast {
  readonly a: User;
  readonly b: User;
  readonly c: User;
  readonly doors: Doors;
  /** Stretches the waits between the steps. */
  readonly scale: number;
  /** The server faults of scenes with several nodes. */
  readonly nodes: readonly { down(): Promise<void>; up(): Promise<void> }[];
}

export type Play = (cast: Cast) => Promise<void>;

/** A is slow, and B acquires its lock. A resumes and releases, and then C requests the lock. */
export const lateRelease: Play = async ({ a, b, c, scale }) => {
  await a.ask().inside(HANG_MS);
  await b.ask().inside(scale * (TTL_MS + SOON_MS));
  await a.leave();
  await c.ask().inside(scale * (SOON_MS / 2));
};

/** A is slow, and B acquires its lock and writes. A resumes and writes too. */
export const lateWrite: Play = async ({ a, b, scale }) => {
  await a.ask().inside(HANG_MS);
  a.write();
  if (await b.ask().inside(scale * (TTL_MS + SOON_MS))) b.write();
  a.write();
};

/** A is paused after finding the lock free, and B requests it. */
export const twoLook: Play = async ({ a, b, doors, scale }) => {
  const arrived = doors.close("a has looked");
  a.ask();
  await Promise.race([arrived, runningTime(scale * SOON_MS)]);
  await b.ask().inside(scale * SOON_MS);
  doors.open("a has looked");
  await a.inside(scale * SOON_MS);
};

/** A releases. B and C wake, and B wins. B releases while C is setting its next watch. */
export const missedWatch: Play = async ({ a, b, c, doors, scale }) => {
  await a.ask().inside(HANG_MS);
  b.ask();
  await runningTime(scale * (SOON_MS / 2));
  c.ask();
  await runningTime(scale * (SOON_MS / 2));
  const awake = doors.close("c is awake");
  await a.leave();
  await Promise.race([awake, runningTime(scale * SOON_MS)]);
  await b.inside(scale * SOON_MS);
  const late = doors.close("c was too late");
  doors.open("c is awake");
  await Promise.race([late, runningTime(scale * SOON_MS)]);
  await b.leave();
  doors.open("c was too late");
};

/** A holds the lock, B waits behind it and C behind B. Then B crashes. */
export const deadWaiter: Play = async ({ a, b, c, scale }) => {
  await a.ask().inside(HANG_MS);
  b.ask();
  await runningTime(scale * (SOON_MS / 2));
  c.ask();
  await runningTime(scale * (SOON_MS / 2));
  b.die();
  await c.inside(scale * SOON_MS);
};

/** A has a majority without the last node. That node returns, the second node restarts, and B requests the lock. */
export const crashedNode: Play = async ({ a, b, nodes, scale }) => {
  const [, second, last] = nodes;
  await last?.down();
  await a.ask().inside(HANG_MS);
  await last?.up();
  await second?.down();
  await second?.up();
  await b.ask().inside(scale * (2 * SOON_MS));
};

/** A's work outlasts the timeout. */
export const slowHolder: Play = async ({ a, b, scale }) => {
  await a.ask().inside(HANG_MS);
  await b.ask().inside(scale * (TTL_MS + SOON_MS));
};

/** A crashes while holding the lock, and B waits. */
export const deadHolder: Play = async ({ a, b }) => {
  await a.ask().inside(HANG_MS);
  b.ask();
  a.die();
};

/**
 * A crashes while holding the lock. Two monitors notice, and the second acts only after B is granted. Then C requests
 * the lock.
 */
export const twoMonitors: Play = async ({ a, b, c, doors, scale }) => {
  await a.ask().inside(HANG_MS);
  const seen = [doors.close("first monitor has seen it"), doors.close("second monitor has seen it")];
  a.die();
  await Promise.race([Promise.all(seen), runningTime(scale * (TTL_MS + SOON_MS))]);
  doors.open("first monitor has seen it");
  await b.ask().inside(scale * NEVER_MS);
  doors.open("second monitor has seen it");
  await c.ask().inside(scale * SOON_MS);
};

/** Ends a scene: holders release until no request remains or no more progress is made. */
export async function curtain({ a, b, c }: Cast, ms: number): Promise<void> {
  await Promise.all([a, b, c].map((user) => user.finish(ms)));
}
