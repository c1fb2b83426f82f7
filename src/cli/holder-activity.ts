/** What the holders of a name hold in turn, and what they wait for. */
import type { LockInfo, LockManager } from "../index.ts";
import { systemClock } from "../runtime/clock.ts";

/** Finding the requests of a holder takes a scan of all names, which must not hold up the rest of the report. */
const MAX_SCAN_MS = 2_000;

/** A field is null if an incomplete scan has found nothing for it. */
export interface Activity {
  /** The locks that were acquired in the holder's callback, at any depth. */
  readonly holds: readonly LockInfo[] | null;
  readonly waitsFor: readonly string[] | null;
}

export async function activityOf(locks: LockManager, holders: readonly LockInfo[]): Promise<Map<LockInfo, Activity>> {
  if (holders.length === 0) return new Map();
  const tooLate = new Promise<undefined>((resolve) => systemClock.after(MAX_SCAN_MS, () => resolve(undefined)));
  const all = await Promise.race([locks.query().catch(() => undefined), tooLate]);
  const { held = [], pending = [], truncated = all === undefined } = all ?? {};
  const unlessUnknown = <T>(found: T[]): T[] | null => (found.length === 0 && truncated ? null : found);
  const nested = Map.groupBy([...held, ...pending], ({ inside }) => inside?.token);
  const waiting = pending.filter(({ holding }) => holding !== undefined);
  const describe = (holder: LockInfo): Activity => {
    const inner = requestsInside(holder, nested, held);
    // A set of locks waits while it holds some of its names, although it is not nested.
    const blocked = waiting.filter(({ holding }) =>
      holding?.some(({ name, token }) => name === holder.name && token === holder.token),
    );
    const waits = [...inner.filter(({ token }) => token === null), ...blocked];
    return {
      holds: unlessUnknown(inner.filter(({ token, isReleased }) => token !== null && !isReleased)),
      waitsFor: unlessUnknown([...new Set(waits.map(({ name }) => name))].sort()),
    };
  };
  return new Map(holders.map((holder) => [holder, describe(holder)]));
}

/** `nested` has the requests by the token of their enclosing lock. */
function requestsInside(
  holder: LockInfo,
  nested: ReadonlyMap<bigint | null | undefined, LockInfo[]>,
  held: readonly LockInfo[],
): LockInfo[] {
  // The iteration also visits what is added to the set.
  const found = new Set([holder]);
  for (const outer of found) {
    for (const request of nested.get(outer.token) ?? [])
      if (isDirectlyInside(request, outer) && !isAmbiguous(request, held)) found.add(request);
  }
  return [...found].slice(1);
}

/** A truncated name can fit several locks that have the same token. */
function isAmbiguous(request: LockInfo, held: readonly LockInfo[]): boolean {
  if (request.inside?.isTruncated !== true) return false;
  return held.filter((each) => each.token === request.inside?.token && isDirectlyInside(request, each)).length > 1;
}

/** On some engines, different names have equal tokens. */
function isDirectlyInside({ inside, clientId }: LockInfo, outer: LockInfo): boolean {
  if (inside === undefined || clientId !== outer.clientId) return false;
  return inside.isTruncated ? outer.name.startsWith(inside.name) : outer.name === inside.name;
}
