/** Calibrates the offered load, so that a run does not saturate the machine or the servers, whatever their speed. */
import { setTimeout as sleep } from "node:timers/promises";
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import type { Fleet } from "./fleet.ts";
import { WORKLOADS } from "./workloads/index.ts";

/** At the "full" load, each lane of a workload starts a round as soon as its previous one has ended. */
export const LOADS = ["calibrated", "full"] as const;
export type Load = (typeof LOADS)[number];

/** How many rounds of each workload a client has completed. */
export type RoundCounts = Readonly<Record<string, number>>;
/** For each workload, the mean time between the starts of a lane's rounds, in milliseconds. Default: 0. */
export type RoundIntervals = Readonly<Record<string, number>>;

const CALIBRATION_MS = 10_000;
/** How long the queues that formed at the full load may take to drain. */
const DRAIN_MS = 4_000;
const OFFERED_SHARE = 1 / 2;
/** A workload that completed few rounds or none must still run. */
const MAX_INTERVAL_MS = 30_000;

/** Measures the full load and then limits it. Until then the servers may be saturated, which is recorded as a fault. */
export async function calibrate(fleet: Fleet, recorder: HistoryRecorder, startedAtMs: number): Promise<void> {
  const fault = "calibration";
  // An outage would waive `retention` for two long leases.
  const impact = fleet.hasLongLeases ? "delay" : "outage";
  recorder.tell({ kind: "disturbed", fault, what: fault, impact, breaksExclusion: false }, startedAtMs);
  await fleet.takeRoundCounts();
  await sleep(CALIBRATION_MS);
  await fleet.setIntervals(intervalsFor(await fleet.takeRoundCounts()));
  await sleep(DRAIN_MS);
  recorder.tell({ kind: "calmed", fault });
}

/** The intervals at which each workload offers its share of the rate that `clients` reached during the calibration. */
export function intervalsFor(clients: readonly RoundCounts[]): RoundIntervals {
  const intervals: Record<string, number> = {};
  for (const [name, { lanes = 1, isMostlyIdle = false }] of Object.entries(WORKLOADS)) {
    if (isMostlyIdle) continue;
    const rounds = clients.reduce((sum, counts) => sum + (counts[name] ?? 0), 0);
    const roundMs = (CALIBRATION_MS * lanes * clients.length) / rounds;
    intervals[name] = Math.min(MAX_INTERVAL_MS, Math.round(roundMs / OFFERED_SHARE));
  }
  return intervals;
}
