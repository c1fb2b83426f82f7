/**
 * The recovery scenarios: flushes, restarts and asynchronous failovers. They happen in a fixed order, each while locks are
 * held that other clients wait for.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import type { Client } from "./client.ts";
import type { Deployment, Incident } from "./deployment.ts";
import type { Fleet } from "./fleet.ts";
import type { Injector } from "./injector.ts";
import { type Closure, NOTICE_MS, untilOpen } from "./recoveries.ts";
import type { Occupation } from "./worker.ts";

/** For the contenders to enter the queue. */
const QUEUE_MS = 200;
/** How long a former primary serves its open connections after the promotion. */
const FORMER_PRIMARY_MS = 1_000;

export class Incidents implements Injector {
  readonly counts: Record<string, number> = {};
  readonly leaks = [];
  readonly quietPeriods = [];
  readonly closures: Closure[] = [];
  readonly burstNames = 0;
  now = "nothing";
  readonly #deployment: Deployment;
  readonly #fleet: Fleet;
  readonly #recorder: HistoryRecorder;
  /** How long a holder keeps its lock: long enough for a renewal, which shows whether the store still has it. */
  readonly #holdMs: number;
  #rounds = 0;
  #names = 0;

  /** The deployment's `recoveryMs` must equal its lease. */
  constructor(deployment: Deployment, fleet: Fleet, recorder: HistoryRecorder) {
    this.#deployment = deployment;
    this.#fleet = fleet;
    this.#recorder = recorder;
    this.#holdMs = deployment.ttlMs / 3 + 1_000;
  }

  /** Starts no incident whose pause would outlast `endMs`, except the first. */
  async until(endMs: number): Promise<void> {
    const { incidents = [], ttlMs } = this.#deployment;
    do {
      const incident = incidents[this.#rounds++ % incidents.length];
      if (incident === undefined) return;
      this.now = incident.name;
      this.counts[incident.name] = (this.counts[incident.name] ?? 0) + 1;
      await this.#run(incident);
      this.now = "nothing";
      // Every check applies meanwhile.
      await sleep(this.#holdMs);
    } while (performance.now() + ttlMs < endMs);
  }

  calmed(): void {}

  async #run(incident: Incident): Promise<void> {
    const { name, cause, freezesHolder = false, hasRollCall = false, leases = 1 } = incident;
    const affects = (await incident.prepare?.()) ?? undefined;
    const { writers } = this.#fleet;
    const [frozen, running, ...contenders] = writers.map(
      (_, index) => writers[(this.#rounds + index) % writers.length],
    );
    const occupation = { ttlMs: leases * this.#deployment.ttlMs, forMs: this.#holdMs };
    // The last pause is longer for a long lease, and the checks do not expect its holders to wait.
    if (leases > 1) await untilOpen(this.closures.at(-1), occupation.ttlMs);
    const [frozenName] = await Promise.all(
      [frozen, running].map((holder) => this.#contest(this.#newName(affects), holder, contenders, occupation)),
    );
    await sleep(QUEUE_MS);
    // Its last renewal was just now, so its lease ends as late as the pause allows.
    const freeze = freezesHolder ? this.#fleet.pause(frozen, occupation.ttlMs + NOTICE_MS) : undefined;

    const fault = this.#recorder.newId();
    const losesData = cause !== undefined;
    // In a roll call, the running holders must restore their locks.
    const impact = losesData && !hasRollCall ? "outage" : "delay";
    const fromMs = systemClock.monotonicMs();
    this.#recorder.tell({ kind: "disturbed", fault, what: name, impact, breaksExclusion: false, losesData });
    try {
      await incident.happen();
      // A new manager has no memory of the former server, and often connects before the others have reconnected.
      startOccupying(running, frozenName, { ...occupation, hasNewManager: true });
      if (incident.stopFormerPrimary !== undefined) {
        await this.#useBothPrimaries(this.#newName(affects), running, contenders, occupation);
        await incident.stopFormerPrimary();
      }
      // A closure has its own pause, in which the clients reconnect.
      if (cause === undefined) await sleep(NOTICE_MS);
      else {
        this.closures.push({
          name,
          cause,
          fromMs,
          toMs: systemClock.monotonicMs(),
          affects,
          isRollCallComplete: hasRollCall,
          hasFormerPrimary: incident.stopFormerPrimary !== undefined,
          contestedTtlMs: occupation.ttlMs,
        });
      }
      this.#recorder.tell({ kind: "calmed", fault });
      await incident.repair?.();
    } finally {
      await freeze;
    }
    if (losesData && (!hasRollCall || freezesHolder)) await untilOpen(this.closures.at(-1), occupation.ttlMs);
  }

  #newName(affects: Closure["affects"] = () => true): string {
    let name = `contested:${++this.#names}`;
    while (!affects(name)) name = `contested:${++this.#names}`;
    return name;
  }

  /** Resolves to `name` when `holder` has it. The `contenders` then wait for it. */
  async #contest(name: string, holder: Client, contenders: readonly Client[], occupation: Occupation): Promise<string> {
    await holder.occupy(name, occupation);
    for (const contender of contenders) startOccupying(contender, name, occupation);
    return name;
  }

  /** The new primary grants `name` first, but the former primary's later grant is delivered first, because of the pause. */
  async #useBothPrimaries(name: string, first: Client, later: readonly Client[], occupation: Occupation) {
    startOccupying(first, name, { ...occupation, hasNewManager: true });
    await sleep(FORMER_PRIMARY_MS / 2);
    for (const client of later) client.probe(name).catch(ignoreEndedClient);
    await sleep(FORMER_PRIMARY_MS / 2);
  }
}

function startOccupying(client: Client, name: string, occupation: Occupation): void {
  client.occupy(name, occupation).catch(ignoreEndedClient);
}

/** A client that has ended is reported when the run closes it. */
function ignoreEndedClient(): void {}
