/** Calibrates the offered load, so that a run does not saturate the machine or the servers, whatever their speed. */
import { setTimeout as sleep } from "node:timers/promises";
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import type { Fleet } from "./fleet.ts";
import type { Probe } from "./probe/probe.ts";
import { WORKLOADS } from "./workloads/index.ts";

/** At the "full" load, each lane of a workload starts a round as soon as its previous one has ended. */
export const LOADS = ["calibrated", "full"] as const;
export type Load = (typeof LOADS)[number];

/** How many rounds of each workload a client has completed. */
export type RoundCounts = Readonly<Record<string, number>>;
/** For each workload, the mean time between the starts of a lane's rounds, in milliseconds. Default: 0. */
export type RoundIntervals = Readonly<Record<string, number>>;

/** The name under which the history records the calibration. */
export const CALIBRATION = "calibration";
const CALIBRATION_MS = 10_000;
/** How long the queues that formed at a higher load may take to drain. */
const DRAIN_MS = 2_000;
const TRIAL_MS = 3_000;
/** Renewals and polls do not decrease with the rounds, so half the rate can still saturate a slow store. */
const SLOWDOWNS = [2, 4, 8];
const MAX_LATE_SHARE = 1 / 10;
/** A workload that completed few rounds or none must still run. */
const MAX_INTERVAL_MS = 30_000;

/**
 * Measures the full load, halves it until the servers keep up, and resolves to the divisor. Until then they may be
 * saturated, which is recorded as a fault.
 */
export async function calibrate(
  fleet: Fleet,
  probe: Probe | undefined,
  recorder: HistoryRecorder,
  startedAtMs: number,
): Promise<number> {
  const fault = CALIBRATION;
  // An outage would waive `retention` for two long leases.
  const impact = fleet.hasLongLeases ? "delay" : "outage";
  recorder.tell({ kind: "disturbed", fault, what: fault, impact, breaksExclusion: false }, startedAtMs);
  await fleet.takeRoundCounts();
  await sleep(CALIBRATION_MS);
  const rounds = await fleet.takeRoundCounts();
  let slowdown = 1;
  for (slowdown of SLOWDOWNS) {
    await fleet.setIntervals(intervalsFor(rounds, slowdown));
    await sleep(DRAIN_MS);
    if (probe === undefined || (await isOnTime(probe))) break;
  }
  recorder.tell({ kind: "calmed", fault });
  return slowdown;
}

async function isOnTime(probe: Probe): Promise<boolean> {
  const before = probe.counts;
  await sleep(TRIAL_MS);
  const after = probe.counts;
  return after.lateWrites - before.lateWrites < MAX_LATE_SHARE * (after.writes - before.writes);
}

/** The intervals at which each workload runs `slowdown` times less often than `clients` ran it in the calibration. */
export function intervalsFor(clients: readonly RoundCounts[], slowdown: number): RoundIntervals {
  const intervals: Record<string, number> = {};
  for (const [name, { lanes = 1, isMostlyIdle = false }] of Object.entries(WORKLOADS)) {
    if (isMostlyIdle) continue;
    const rounds = clients.reduce((sum, counts) => sum + (counts[name] ?? 0), 0);
    const roundMs = (CALIBRATION_MS * lanes * clients.length) / rounds;
    intervals[name] = Math.min(MAX_INTERVAL_MS, Math.round(roundMs * slowdown));
  }
  return intervals;
}
