/** The checks that all doctors share, and the collection of their findings. */
import { certificateAdvice } from "../../config/tls.ts";
import type { Clock } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { redact } from "../../runtime/secrets.ts";
import { broken, type Finding, good, unsafe } from "./finding.ts";
import { LONGER_LEASE_COST, withCost } from "./remedy.ts";

/**
 * Collects `findings` for `diagnose`, with secrets redacted, and keeps the process alive meanwhile. Never rejects: an
 * error becomes a final "broken" finding about `subject` (default: "connection"), after `toError` has translated it.
 */
export async function examine(
  clock: Clock,
  findings: AsyncIterable<Finding>,
  toError: (error: unknown) => unknown = (error) => error,
  subject: string = "connection",
): Promise<readonly Finding[]> {
  const found: Finding[] = [];
  // An engine's connections do not keep the process alive.
  const alive = clock.stayAlive();
  try {
    for await (const finding of findings) found.push(finding);
  } catch (cause) {
    const error = toError(cause);
    const message = error instanceof Error ? error.message : String(error);
    // Other messages contain their own advice.
    const isUnreachable =
      subject === "connection" && !(error instanceof ConfigError) && certificateAdvice(message) === undefined;
    const advice = isUnreachable ? "check the address, port and firewall, and that the server is running" : "";
    found.push(broken(subject, message, advice));
  } finally {
    alive.cancel();
  }
  return found.map((finding) => ({ ...finding, found: redact(finding.found), advice: redact(finding.advice) }));
}

/** Runs one check. A `ConfigError` becomes its finding, and any other error ends the examination. */
export async function configured(
  subject: string,
  check: () => Promise<Finding>,
  toError: (error: unknown) => unknown,
): Promise<Finding> {
  try {
    return await check();
  } catch (cause) {
    const error = toError(cause);
    if (error instanceof ConfigError) return broken(subject, error.message, "");
    throw error;
  }
}

const ROUND_TRIPS = 7;
/** A lease is renewed after a third of it. The rest has room for about 20 attempts. */
const ROUND_TRIPS_IN_A_LEASE = 30;
/** An outage can begin when two thirds of the lease remain, and the client needs part of that to reconnect. */
export const LEASE_PER_OUTAGE = 2;
const MIN_LEASE_MS = 100;
const DEFAULT_LEASE_MS = 30_000;
/** Far more than the offset of a synchronized clock. */
const MAX_DIFFERENCE_MS = 1_000;
/**
 * How far the clocks of members that can take over may differ. A holder stops this long before a default lease expires.
 */
export const MAX_MEMBER_SKEW_MS = 300;

export interface RoundTrips {
  readonly usualMs: number;
  readonly slowestMs: number;
}

/** Measures `request`, one round trip to the server. */
export async function measure(clock: Clock, request: () => Promise<unknown>): Promise<RoundTrips> {
  const times: number[] = [];
  await request(); // the first may have to prepare something
  for (let n = 0; n < ROUND_TRIPS; n++) {
    const fromMs = clock.monotonicMs();
    await request();
    times.push(clock.monotonicMs() - fromMs);
  }
  times.sort((left, right) => left - right);
  return { usualMs: times[Math.floor(times.length / 2)] ?? 0, slowestMs: times.at(-1) ?? 0 };
}

/** How long a store accepts no renewal after its primary has crashed. */
export interface FailoverTime {
  /** Undefined if a tool that the doctor cannot see decides it. */
  readonly ms: number | undefined;
}

/**
 * `hasLeases`: whether `ttlMs` can be set on this engine. `failover` is required for a deployment in which another
 * member can take over.
 */
export function judgeRoundTrips(
  { usualMs, slowestMs }: RoundTrips,
  hasLeases = true,
  failover?: FailoverTime,
): Finding {
  const found = `${usualMs.toFixed(1)} ms, the slowest of ${ROUND_TRIPS} took ${slowestMs.toFixed(1)} ms`;
  if (!hasLeases) return good("round trip", found);
  const neededMs = slowestMs * ROUND_TRIPS_IN_A_LEASE + (failover?.ms ?? 0) * LEASE_PER_OUTAGE;
  const leaseMs = Math.max(MIN_LEASE_MS, Math.ceil(neededMs / 100) * 100);
  if (failover?.ms !== undefined) {
    const lease = `to outlast a failover of ${failover.ms} ms, leases (ttlMs) must be at least ${leaseMs} ms`;
    const advice = `the default lease of ${DEFAULT_LEASE_MS} ms is too short for that: raise ttlMs, or make failovers faster`;
    const cost = `${LONGER_LEASE_COST}, or a brief stall causes a failover`;
    const finding = good("round trip", `${found}; ${lease}`);
    if (leaseMs <= DEFAULT_LEASE_MS) return finding;
    return { ...finding, advice: withCost(advice, cost), keptOnlyIf: { failover: `ttlMs is at least ${leaseMs}` } };
  }
  const outage = failover === undefined ? "restart" : "failover";
  const lease = `leases (ttlMs) may be as short as ${leaseMs} ms, plus twice the time of any ${outage} that they must outlast`;
  return good("round trip", `${found}; ${lease}`);
}

/** Times eight calls of `request`, which makes one round trip, and reports the shortest advisable `ttlMs`. */
export async function checkRoundTrips(clock: Clock, request: () => Promise<unknown>): Promise<Finding> {
  return judgeRoundTrips(await measure(clock, request));
}

/**
 * Compares the server's wall clock, which `readMs` returns in milliseconds since 1970, with the local one. A difference
 * of more than one second is "unsafe".
 */
export async function checkClock(clock: Clock, readMs: () => Promise<number>): Promise<Finding> {
  const fromMs = clock.wallMs();
  const serverMs = await readMs();
  return judgeClock(serverMs - (fromMs + clock.wallMs()) / 2);
}

/** `offsetMs`: how far the server's clock is ahead of this machine's. */
export function judgeClock(offsetMs: number): Finding {
  const differenceMs = Math.round(offsetMs);
  const found = `the server's clock is ${Math.abs(differenceMs)} ms ${differenceMs < 0 ? "behind" : "ahead of"} this machine's`;
  if (Math.abs(differenceMs) <= MAX_DIFFERENCE_MS) return good("clock", found);
  return unsafe(
    "clock",
    found,
    "leases use only the server's clock, but stepping it forward expires them early: run NTP in slew mode on both hosts",
  );
}

const NO_POOLER = withCost(
  "for faster handoffs, connect directly instead of through a pooler or proxy",
  "each process uses connections of the server itself",
);
const WAKEUP_MS = 1_000;

/**
 * Reports whether notifications work. `send` subscribes with `arrived` on one connection and publishes on another. If
 * `arrived` is not called within a second, the finding has `advice`. Its verdict is still "good", because polling is
 * safe.
 */
export async function checkWakeups(
  clock: Clock,
  send: (arrived: () => void) => Promise<unknown>,
  advice?: string,
): Promise<Finding> {
  const arrival = Promise.withResolvers<boolean>();
  await send(() => arrival.resolve(true));
  const late = clock.after(WAKEUP_MS, () => arrival.resolve(false));
  const hasArrived = await arrival.promise;
  late.cancel();
  return judgeWakeups(hasArrived, advice);
}

export function judgeWakeups(work: boolean, advice: string = NO_POOLER): Finding {
  if (work) return good("wake-ups", "waiters are notified immediately");
  return good("wake-ups", "notifications do not arrive, so waiters poll", advice);
}
