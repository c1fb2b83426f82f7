/**
 * The delays between the end of an outage and the next renewal. They share one budget, because the manual guarantees
 * that a lease outlasts an outage of half its length. Such an outage can begin when a renewal is due, after a third of
 * the lease, and then leaves only a sixth of the lease for these delays, the margin for drift and the round trips.
 *
 * | Engine  | Delays that add up               | Fraction of the lease |
 * | ------- | -------------------------------- | --------------------- |
 * | Redis   | Reconnect pause and reused error | 1/10 + 1/40           |
 * | Redlock | All three                        | 1/10 + 1/10 + 1/40    |
 * | Others  | Renewal pause and reused error   | 1/10 + 1/40           |
 *
 * On Redis, a renewal waits for the connection instead of failing. Redlock exceeds the budget unless the outage is long
 * enough for the last two delays to reach their fixed limits, so it otherwise needs a lease of 2.5 times the outage.
 */

/** The longest pause between two attempts to renew a lease. */
export function maxRenewalPauseMs(ttlMs: number): number {
  return ttlMs / 10;
}

/** The longest pause between two attempts to connect to a Redis server that has failed for `outageMs`. */
export function maxReconnectPauseMs(outageMs: number): number {
  return outageMs / 5;
}

/** How long `ReconnectLimit` may answer with an earlier error after the attempts have failed for `outageMs`. */
export function maxErrorReuseMs(outageMs: number): number {
  return outageMs / 20;
}
