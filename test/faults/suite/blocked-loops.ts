/**
 * The blocked-loops scenario repeatedly blocks event loops for one to three leases. The clients use `holdfast/thread`,
 * so they must lose no lock.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { assemble } from "../../../engine-kit/history/assemble.ts";
import type { HistoryEvent } from "../../../engine-kit/history/index.ts";
import { isUnrequestedLoss } from "../../../engine-kit/history/operation.ts";
import type { Client } from "./client.ts";
import type { Fleet } from "./fleet.ts";
import type { Deployment } from "./deployment.ts";
import { SeededRandom } from "./random.ts";
import type { Injector } from "./injector.ts";
import { CALIBRATION } from "./load.ts";

const NAME = "event loops blocked for longer than a lease";
const REST_MS = [200, 1_500] as const;

/** The same servers, for clients whose engine is in a thread. */
export function inThread(deployment: Deployment): Deployment {
  const { spec } = deployment;
  if (spec === undefined) throw new Error(`locks of ${deployment.engine} do not leave their thread`);
  return { ...deployment, spec: { kind: "thread", options: spec } };
}

export class BlockedLoops implements Injector {
  readonly counts: Record<string, number> = { [NAME]: 0 };
  readonly leaks: readonly string[] = [];
  readonly quietPeriods = [];
  readonly burstNames = 0;
  readonly now = NAME;
  readonly #fleet: Fleet;
  readonly #seed: number;
  readonly #ttlMs: number;

  constructor(fleet: Fleet, seed: number, ttlMs: number) {
    this.#fleet = fleet;
    this.#seed = seed;
    this.#ttlMs = ttlMs;
  }

  async until(endMs: number): Promise<void> {
    await Promise.all(this.#fleet.writers.map((client, index) => this.#block(client, this.#seed * 10 + index, endMs)));
  }

  calmed(): void {}

  async #block(client: Client, seed: number, endMs: number): Promise<void> {
    const random = new SeededRandom(seed);
    while (performance.now() < endMs) {
      await sleep(random.between(...REST_MS));
      await client.block?.(random.between(this.#ttlMs, 3 * this.#ttlMs));
      this.counts[NAME] = (this.counts[NAME] ?? 0) + 1;
    }
  }
}

/** The workloads cause these themselves. */
const INTENDED = new Set(["evicted", "stolen", "handed-over"]);

/** The locks that were lost although the only fault was a blocked event loop. The calibration is another fault. */
export function needlessLosses(events: readonly HistoryEvent[]): string[] {
  const { operations, disturbances } = assemble(events);
  const calibratedAtMs = disturbances.find(({ what }) => what === CALIBRATION)?.toMs ?? -Infinity;
  return operations.flatMap((operation) => {
    const { id, lost } = operation;
    if (lost === undefined || lost.atMs <= calibratedAtMs) return [];
    const isNeedless = !INTENDED.has(lost.why) || isUnrequestedLoss(operation);
    return isNeedless ? [`${id} lost its lock: ${lost.why}`] : [];
  });
}
