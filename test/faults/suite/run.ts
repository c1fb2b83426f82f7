/** One engine, one seed: servers, clients, faults; then calm, and everything is judged. */
import { existsSync, readFileSync } from "node:fs";
import { cp, readdir } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createClockShim, type ClockShim } from "../../../servers/clock-shim.ts";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { memoryFence, StaleTokenError, type MemoryFence } from "../../../src/fence/index.ts";
import {
  checkHistory,
  countByPromise,
  historyFile,
  HistoryRecorder,
  readHistory,
} from "../../../engine-kit/history/index.ts";
import { BlockedLoops, inThread, needlessLosses } from "./blocked-loops.ts";
import { Fleet } from "./fleet.ts";
import type { Deployment } from "./deployment.ts";
import { DEPLOYMENTS } from "./deployments/index.ts";
import { Dice } from "./dice.ts";
import { BURST, MAX_HELD, Crashes } from "./crashes.ts";
import { historyPath, troubleFile } from "./client.ts";
import { livenessBoundMs } from "./quiet-periods.ts";
import { isClean, type RunResult } from "./result.ts";
import { NAMES } from "./worker.ts";

export interface RunOptions {
  readonly engine: string;
  /** Starts the servers. Default: those of `engine`. */
  readonly start?: ((dice: Dice) => Promise<Deployment>) | undefined;
  readonly seed: number;
  /** How long faults go on. */
  readonly minutes: number;
  /** Event loops blocked for longer than a lease, and no other fault; the engine of each client is in a thread. Default false. */
  readonly blockedLoops?: boolean | undefined;
  /** How fast faults follow each other; 2: twice as fast. Default 1. */
  readonly pace?: number | undefined;
  /** When the faults are over, everybody is served within this many ms, or never. Default 90,000. */
  readonly calmMs?: number | undefined;
  /** Where the histories of a run that is not clean are kept. Default: nowhere. */
  readonly keep?: string | undefined;
  /** Called every few seconds. */
  readonly progress?: ((line: string) => void) | undefined;
}

const CLIENTS = 4;
const PROGRESS_EVERY_MS = 5_000;
const MAX_PICTURES = 12;
const CALM_MS = 90_000;

export async function runFaults(options: RunOptions): Promise<RunResult> {
  const start = options.start ?? DEPLOYMENTS[options.engine];
  if (start === undefined)
    throw new Error(`no engine ${options.engine}; there are ${Object.keys(DEPLOYMENTS).join(", ")}`);
  const directory = await temporaryDirectory("faults");
  const alive = setInterval(() => {}, 60_000); // no timer of a lock keeps a process alive
  try {
    const clock = await createClockShim(directory.path);
    const deployment = await start(new Dice(options.seed));
    try {
      const used = options.blockedLoops === true ? inThread(deployment) : deployment;
      const result = await new Run(used, directory.path, clock, options).go();
      if (options.keep !== undefined && !isClean(result)) {
        await cp(directory.path, join(options.keep, `${options.engine}-${options.seed}`), { recursive: true });
      }
      return result;
    } finally {
      await deployment.stop();
    }
  } finally {
    await directory.remove();
    clearInterval(alive);
  }
}

class Run {
  readonly #deployment: Deployment;
  readonly #directory: string;
  readonly #options: RunOptions;
  readonly #recorder: HistoryRecorder;
  readonly #fleet: Fleet;
  readonly #injector: Crashes | BlockedLoops;
  readonly #complaints: string[] = [];
  readonly #fences = new Map<string, MemoryFence>();
  readonly #applied: { readonly resource: string; readonly write: string }[] = [];

  constructor(deployment: Deployment, directory: string, clock: ClockShim, options: RunOptions) {
    this.#deployment = deployment;
    this.#directory = directory;
    this.#options = options;
    this.#recorder = new HistoryRecorder("judge", historyFile(historyPath(directory, "judge")));
    const context = { deployment, directory, register: this.#register, clock };
    this.#fleet = new Fleet(context, this.#recorder, options.seed, CLIENTS);
    this.#injector =
      options.blockedLoops === true
        ? new BlockedLoops(this.#fleet, options.seed, deployment.ttlMs)
        : new Crashes(context, this.#fleet, this.#recorder, options.seed, options.pace ?? 1);
  }

  async go(): Promise<RunResult> {
    const { minutes, progress = () => {} } = this.#options;
    await this.#fleet.start();
    const endMs = performance.now() + minutes * 60_000;
    const talking = setInterval(() => progress(this.#line(endMs)), PROGRESS_EVERY_MS);
    try {
      await this.#injector.until(endMs);
      progress("faults are over; waiting for calm");
      await this.#calm();
      progress("calm; judging");
    } finally {
      clearInterval(talking);
      await this.#fleet.end();
    }
    return await this.#verdict();
  }

  /** The guarded thing. It outlives all clients and servers. */
  readonly #register = async (resource: string, token: bigint, write: string): Promise<boolean> => {
    let fence = this.#fences.get(resource);
    if (fence === undefined) this.#fences.set(resource, (fence = memoryFence({ name: resource })));
    try {
      fence.write(token, () => this.#applied.push({ resource, write }));
      return true;
    } catch (error) {
      if (error instanceof StaleTokenError) return false;
      throw error;
    }
  };

  async #calm(): Promise<void> {
    await this.#step("the servers to serve", this.#deployment.serving());
    this.#injector.calmed();
    let well = await this.#step("every request to have its answer", this.#fleet.finish());
    for (const name of NAMES) {
      if (!well) return;
      well = await this.#step(`every waiter of ${name} to be served`, this.#fleet.lineUp(name));
    }
    if (!well) return;
    if (this.#injector.hadBursts) await this.#step("the names of bursts to be free", this.#freeAfterBursts());
    await this.#gone("left in the engine", () => this.#deployment.leftovers());
    await this.#step("the clients to close", this.#fleet.close(this.#complaints));
    await this.#gone("left at the servers", () => this.#deployment.remains());
  }

  /** Killed clients may have held them. */
  async #freeAfterBursts(): Promise<void> {
    for (let first = 0; first < MAX_HELD; first += BURST) {
      const missing = await this.#fleet.clients[0]?.burst(first, BURST, false);
      if (missing !== 0) this.#complaints.push(`${missing} of ${BURST} names were not free`);
    }
  }

  async #step(what: string, done: Promise<unknown>): Promise<boolean> {
    const { calmMs = CALM_MS } = this.#options;
    const late = sleep(calmMs, false, { ref: false });
    const outcome = await Promise.race([
      done.then(
        () => true,
        (error: unknown) => {
          this.#complaints.push(`waiting for ${what}: ${error instanceof Error ? error.message : String(error)}`);
          return false;
        },
      ),
      late,
    ]);
    if (!outcome) this.#complaints.push(`${what}: not so after ${calmMs} ms`);
    return outcome;
  }

  /** Complains about what is still there when every lease must have ended. */
  async #gone(where: string, look: () => Promise<readonly string[]>): Promise<void> {
    const { ttlMs, roundingMs } = this.#deployment;
    const endMs = performance.now() + ttlMs + roundingMs + 5_000;
    let found = await look();
    while (found.length > 0 && performance.now() < endMs) {
      await sleep(100);
      found = await look();
    }
    this.#complaints.push(...found.map((each) => `${where}: ${each}`));
  }

  async #verdict(): Promise<RunResult> {
    for (const { resource, write } of this.#applied) this.#recorder.tell({ kind: "applied", resource, write });
    this.#recorder.tell({ kind: "ended" });
    this.#recorder.close();
    const files = (await readdir(this.#directory)).filter((file) => file.endsWith(".jsonl"));
    const { engine, what } = this.#deployment;
    const events = readHistory(files.map((file) => join(this.#directory, file)));
    const report = checkHistory(events, {
      passesOnWithinMs: livenessBoundMs(this.#deployment),
      fifoPeriods: this.#deployment.traits.fair ? this.#injector.quietPeriods : [],
      complete: true,
    });
    if (this.#options.blockedLoops === true) this.#complaints.push(...needlessLosses(events));
    const trouble = troubleFile(this.#directory);
    if (existsSync(trouble)) this.#complaints.push(readFileSync(trouble, "utf8").trim());
    const excused: Record<string, number> = {};
    for (const { excuse = "" } of report.excused) excused[excuse] = (excused[excuse] ?? 0) + 1;
    const { seed, minutes } = this.#options;
    const { requests, grants, writes } = report;
    return {
      engine,
      deployment: what,
      seed,
      minutes,
      faults: this.#injector.counts,
      quietPeriods: this.#injector.quietPeriods.length,
      requests,
      grants,
      writes,
      violations: countByPromise(report.violations),
      excused,
      complaints: [...this.#complaints, ...this.#injector.complaints],
      pictures: report.violations.slice(0, MAX_PICTURES).map(report.draw),
    };
  }

  #line(endMs: number): string {
    const left = Math.max(0, Math.round((endMs - performance.now()) / 1000));
    const done = Object.values(this.#injector.counts).reduce((sum, each) => sum + each, 0);
    return `${left} s of faults left; ${done} faults, ${this.#applied.length} fenced writes; now: ${this.#injector.now}`;
  }
}
