/** Finds the holds that a steal may have revoked. The checks treat them as evicted without a grace period. */
import { type Eviction, groupBy, holdEndMs, type History, type Operation, pendingEndMs } from "./operation.ts";
import { Timeline } from "./timeline.ts";

/** How long after its failure, and the faults of that time, a steal may still reach the store. */
const IN_FLIGHT_MS = 2_000;

/** Sets the `eviction` of each victim, and returns one eviction per steal. */
export function matchSteals(operations: readonly Operation[], disturbances: History["disturbances"]): Eviction[] {
  if (!operations.some(({ steal }) => steal === true)) return [];
  const faults = new Timeline(disturbances.filter(({ impact }) => impact !== "none"));
  const all: Eviction[] = [];
  for (const [name, requests] of groupBy(operations, (operation) => operation.name)) {
    const steals = requests
      .filter(({ steal }) => steal === true)
      .map((thief) => {
        const { requestedAtMs: fromMs, grantedAtMs, token = 0n } = thief;
        const endMs = pendingEndMs(thief);
        const delaysMs = [...faults.allOverlapping(fromMs, endMs)].map(({ toMs }) => toMs);
        const toMs = grantedAtMs ?? Math.max(endMs, ...delaysMs) + IN_FLIGHT_MS;
        const answer = { atMs: toMs, found: grantedAtMs !== undefined };
        return { thief, fromMs, toMs, eviction: { name, token, graceMs: 0, startedAtMs: fromMs, answer } };
      });
    all.push(...steals.map(({ eviction }) => eviction));
    const timeline = new Timeline(steals);
    for (const victim of requests) {
      if (victim.token === undefined) continue;
      // A thread renews the lease of a blocked holder, so the hold can outlast the last deadline that was recorded.
      const untilMs = victim.lost?.why === "stolen" ? victim.lost.atMs : holdEndMs(victim);
      for (const { thief, eviction } of timeline.allOverlapping(victim.requestedAtMs, untilMs)) {
        // A steal takes effect once, so it cannot have revoked a later grant than its own.
        if (thief.token !== undefined && thief.token <= victim.token) continue;
        victim.eviction = eviction;
      }
    }
  }
  return all;
}
