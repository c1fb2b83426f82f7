/** One run: starts the servers and clients, injects faults, lets everything recover, and checks the history. */
import { existsSync, readFileSync } from "node:fs";
import { cp, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createClockShim, type ClockShim } from "../../../servers/clock-shim.ts";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { memoryFence, StaleTokenError, type MemoryFence } from "../../../src/fence/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { assemble } from "../../../engine-kit/history/assemble.ts";
import { type Coverage, historyFile, HistoryRecorder, readHistory } from "../../../engine-kit/history/index.ts";
import type { Span } from "../../../engine-kit/history/operation.ts";
import { BlockedLoops, inThread, needlessLosses } from "./blocked-loops.ts";
import { buildCheckout } from "./build.ts";
import { minimalShortfalls, shortfalls } from "./coverage.ts";
import { discountedPercent, findingsOf, MAX_WAITER_LEASE_MS, SAFETY_CHECKS } from "./findings.ts";
import { Fleet } from "./fleet.ts";
import { type Deployment, isRecovery, type Scenario, type StartDeployment } from "./deployment.ts";
import { DEPLOYMENTS, RECOVERY_DEPLOYMENTS } from "./deployments/index.ts";
import { SeededRandom } from "./random.ts";
import { Crashes } from "./crashes.ts";
import { COMPILE_CACHE, historyPath, troubleFile } from "./client.ts";
import { Incidents } from "./incidents.ts";
import type { Injector } from "./injector.ts";
import { calibrate, type Load } from "./load.ts";
import { Maintenance } from "./maintenance.ts";
import { BUILD_VARIABLE, RELEASE_VARIABLE } from "./product.ts";
import { Probe, PROBE } from "./probe/probe.ts";
import { Recoveries } from "./recoveries.ts";
import { type Complaint, type Doubt, type RunResult, verdictOf } from "./result.ts";
import { recordCpuWaits, recordDiskStalls, recordLateTimers } from "./stalls.ts";
import { excessRequests, trafficPeak, type TrafficSample } from "./traffic.ts";
import { NAMES } from "./workloads/contention.ts";
import { CLI_WORKLOAD, WORKLOAD_NAMES } from "./workloads/index.ts";

export interface RunOptions {
  readonly engine: string;
  /** Starts the servers. Default: those of `engine`. */
  readonly start?: StartDeployment | undefined;
  /** Default: "crashes". */
  readonly scenario?: Scenario | undefined;
  /** Default: "full", because a calibration takes longer than the runs of most tests. */
  readonly load?: Load | undefined;
  readonly seed: number;
  /** How long faults are started. */
  readonly minutes: number;
  /** Names from `WORKLOAD_NAMES`. Default: all. */
  readonly workloads?: readonly string[] | undefined;
  /** Selects the server faults or procedures whose name contains one of these strings. Default: all. */
  readonly only?: readonly string[] | undefined;
  /** How fast crashes follow each other; 2 is twice as fast. Default: 1. */
  readonly pace?: number | undefined;
  /** The timeout of each step after the last fault. Default: 90,000. */
  readonly calmMs?: number | undefined;
  /** A directory for the histories of a run that does not pass. Default: they are deleted. */
  readonly keep?: string | undefined;
  /** Called every few seconds. */
  readonly progress?: ((line: string) => void) | undefined;
}

const PROGRESS_EVERY_MS = 5_000;
const CALM_MS = 90_000;
/** With more discounted time than this, the time bounds could hide a slow lock. */
const MAX_DISCOUNTED_PERCENT = 10;
const CRASH_SCENARIOS: ReadonlySet<Scenario> = new Set(["crashes", "long-leases", "saturation"]);
/** The shortest lease at which every handoff needs a renewal: a waiter's lease is then less than two thirds of it. */
const LONG_TTL_MS = 1.5 * MAX_WAITER_LEASE_MS;
/** For the final check of the names of bursts. On a busy machine, hundreds of requests would outlast Redlock's short lease. */
const NAMES_AT_ONCE = 25;
/** A shorter run of the "recovery" scenario consists mostly of one or two pauses. */
const MIN_RECOVERY_MINUTES = 3;

export async function runFaults(options: RunOptions): Promise<RunResult> {
  const { engine, seed, scenario = "crashes", keep } = options;
  const deployments = isRecovery(scenario) ? RECOVERY_DEPLOYMENTS : DEPLOYMENTS;
  const start = options.start ?? deployments[engine];
  if (start === undefined) throw new Error(`no engine ${engine}; there are ${Object.keys(deployments).join(", ")}`);
  // The memory deployment is assembled from internals, which the build does not export.
  if (engine === "memory") delete process.env[BUILD_VARIABLE];
  else if (process.env[RELEASE_VARIABLE] === undefined) process.env[BUILD_VARIABLE] = await buildCheckout();
  const directory = await temporaryDirectory("faults");
  const alive = setInterval(() => {}, 60_000); // Holdfast's timers do not keep a process alive.
  try {
    const clock = await createClockShim(directory.path);
    const deployment = await start(new SeededRandom(seed), CRASH_SCENARIOS.has(scenario) ? "crashes" : scenario);
    let result: RunResult | undefined;
    try {
      const selected = select(deployment, scenario, options.only);
      const adapted = adapt(selected, scenario);
      const used = hasShortRecovery(adapted, scenario) ? withShortRecovery(adapted) : adapted;
      const run = new Run(used, directory.path, clock, options);
      result = await run.go().catch((error: unknown) => run.salvage(error));
      return result;
    } finally {
      const logs = deployment.logs?.() ?? [];
      await deployment.stop().catch((error: unknown) => {
        // The error would replace the result, and the run would appear to be worth repeating.
        if (result === undefined || verdictOf(result) !== "failed") throw error;
        console.error(error);
      });
      // A run without a result is kept too: a server may have crashed.
      if (keep !== undefined && (result === undefined || verdictOf(result) !== "passed"))
        await keepRun(directory.path, logs, join(keep, `${engine}-${scenario}-${seed}`));
    }
  } finally {
    await directory.remove();
    clearInterval(alive);
  }
}

async function keepRun(directory: string, logs: readonly string[], target: string): Promise<void> {
  await cp(directory, target, { recursive: true, filter: (path) => !path.endsWith(COMPILE_CACHE) });
  for (const [index, log] of logs.entries()) await writeFile(join(target, `server-${index}.log`), log);
}

function adapt(deployment: Deployment, scenario: Scenario): Deployment {
  if (scenario === "blocked-loops") return inThread(deployment);
  if (scenario !== "long-leases") return deployment;
  const { engine, traits, ttlMs, maxTtlMs = Infinity } = deployment;
  if (traits.lease === "session" || maxTtlMs < LONG_TTL_MS) throw new Error(`${engine} cannot use a longer lease`);
  return Object.create(deployment, { ttlMs: { value: Math.max(ttlMs, LONG_TTL_MS) } }) as Deployment;
}

function hasShortRecovery({ faults }: Deployment, scenario: Scenario): boolean {
  if (!CRASH_SCENARIOS.has(scenario)) return scenario === "short-recovery";
  // An earlier release may not know the option.
  return process.env[RELEASE_VARIABLE] === undefined && faults.some(({ closes }) => closes !== undefined);
}

/** Shortens `recoveryMs` with the lease, as their defaults are equal. Otherwise the store would hardly ever be open. */
function withShortRecovery(deployment: Deployment): Deployment {
  const { spec, ttlMs: recoveryMs } = deployment;
  if (spec === undefined) return deployment;
  return Object.create(deployment, {
    spec: { value: { ...spec, options: { ...spec.options, recoveryMs } } },
    recoveryMs: { value: recoveryMs },
  }) as Deployment;
}

function select(deployment: Deployment, scenario: Scenario, only: readonly string[] | undefined): Deployment {
  if (only === undefined) return deployment;
  const isSelected = ({ name }: { name: string }): boolean => only.some((part) => name.includes(part));
  const { faults, procedures, incidents = [] } = deployment;
  const all = scenario === "maintenance" ? procedures : isRecovery(scenario) ? incidents : faults;
  if (!all.some(isSelected))
    throw new Error(`no fault matches ${only.join(", ")}; there are: ${all.map(({ name }) => name).join("; ")}`);
  // Some deployments compute `spec` at each access, so a spread would not do.
  return Object.create(deployment, {
    faults: { value: faults.filter(isSelected) },
    procedures: { value: procedures.filter(isSelected) },
    incidents: { value: incidents.filter(isSelected) },
  }) as Deployment;
}

function complaintsOf(kind: Complaint["kind"], texts: readonly string[]): Complaint[] {
  return texts.map((text) => ({ kind, text }));
}

class Run {
  readonly #deployment: Deployment;
  readonly #directory: string;
  readonly #options: RunOptions;
  readonly #workloads: readonly string[];
  readonly #recorder: HistoryRecorder;
  readonly #fleet: Fleet;
  readonly #injector: Injector;
  readonly #leaks: string[] = [];
  readonly #unfinished: string[] = [];
  readonly #fences = new Map<string, MemoryFence>();
  readonly #applied: { readonly resource: string; readonly write: string }[] = [];
  readonly #traffic: TrafficSample[] = [];
  #slowdown: number | undefined;
  #probe: Probe | undefined;

  constructor(deployment: Deployment, directory: string, clock: ClockShim, options: RunOptions) {
    const { seed, scenario = "crashes", pace = 1 } = options;
    this.#deployment = deployment;
    this.#directory = directory;
    this.#options = options;
    this.#recorder = new HistoryRecorder("controller", historyFile(historyPath(directory, "controller")));
    const onRequests = (requests: number): void =>
      void this.#traffic.push({ atMs: systemClock.monotonicMs(), requests });
    const context = { deployment, directory, register: this.#register, onRequests, clock };
    // A paused `holdfast run` loses its lock, which "blocked-loops" allows no client.
    const omitted = [...(deployment.withoutWorkloads ?? []), ...(scenario === "blocked-loops" ? [CLI_WORKLOAD] : [])];
    this.#workloads = (options.workloads ?? WORKLOAD_NAMES).filter((name) => !omitted.includes(name));
    const hasLongLeases = scenario === "maintenance" || deployment.ttlMs >= LONG_TTL_MS;
    this.#fleet = new Fleet(context, this.#recorder, { seed, workloads: this.#workloads, hasLongLeases });
    if (CRASH_SCENARIOS.has(scenario)) this.#injector = new Crashes(context, this.#fleet, this.#recorder, seed, pace);
    else if (scenario === "maintenance")
      this.#injector = new Maintenance(deployment, this.#fleet, this.#recorder, seed);
    else if (isRecovery(scenario)) this.#injector = new Incidents(deployment, this.#fleet, this.#recorder);
    else this.#injector = new BlockedLoops(this.#fleet, seed, deployment.ttlMs);
  }

  async go(): Promise<RunResult> {
    const { minutes, load, progress = () => {} } = this.#options;
    const over = new AbortController();
    const hasClientsInside = this.#deployment.open !== undefined;
    const stopStalls = hasClientsInside ? recordCpuWaits(this.#recorder, false) : recordLateTimers(this.#recorder);
    const diskStalls = recordDiskStalls(this.#recorder, join(this.#directory, "disk-probe"), over.signal);
    let reporting: NodeJS.Timeout | undefined;
    let period: Span;
    try {
      if (this.#deployment.servers().length > 0)
        this.#probe = new Probe(() => this.#deployment.servers(), historyFile(historyPath(this.#directory, PROBE)));
      const startedAtMs = systemClock.monotonicMs();
      await this.#fleet.start();
      if (load === "calibrated") {
        progress("calibrating the load");
        this.#slowdown = await calibrate(this.#fleet, this.#probe, this.#recorder, startedAtMs);
      }
      const fromMs = systemClock.monotonicMs();
      const endMs = performance.now() + minutes * 60_000;
      reporting = setInterval(() => progress(this.#line(endMs)), PROGRESS_EVERY_MS);
      await this.#injector.until(endMs);
      progress("faults are over; running the final checks");
      const hasFinished = await this.#finishWorkloads();
      // The idle time of the final checks would dilute the share of stalls.
      period = { fromMs, toMs: systemClock.monotonicMs() };
      if (hasFinished) await this.#finalChecks();
    } finally {
      clearInterval(reporting);
      stopStalls();
      over.abort();
      await Promise.all([this.#fleet.end(), this.#probe?.stop(), diskStalls]);
    }
    return await this.#result(period);
  }

  /** Rethrows the `failure` of `go`, unless the history has a safety violation. The other checks need a finished run. */
  async salvage(failure: unknown): Promise<RunResult> {
    this.#unfinished.push(`the run ended early: ${String(failure)}`);
    const result = await this.#result({ fromMs: 0, toMs: 0 }).catch(() => undefined);
    const violations = Object.entries(result?.violations ?? {}).filter(([check]) => SAFETY_CHECKS.includes(check));
    if (result === undefined || violations.length === 0) throw failure;
    return { ...result, violations: Object.fromEntries(violations) };
  }

  /** The fenced resource. It outlives all clients and servers. */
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

  async #finishWorkloads(): Promise<boolean> {
    await this.#step("the servers to serve", this.#deployment.serving());
    this.#injector.calmed();
    return await this.#step("every request to have its answer", this.#fleet.finish());
  }

  async #finalChecks(): Promise<void> {
    for (const name of NAMES) {
      if (!(await this.#step(`every waiter of ${name} to be served`, this.#fleet.lineUp(name)))) return;
    }
    await this.#freeAfterBursts();
    // Its connections would count as leftovers.
    await this.#probe?.stop();
    await this.#gone("left in the engine", () => this.#deployment.leftovers());
    await this.#step("unrelated connections to end", Promise.resolve(this.#deployment.endUnrelatedConnections?.()));
    await this.#step("the clients to close", this.#fleet.close(this.#leaks));
    await this.#gone("left at the servers", () => this.#deployment.remains());
  }

  /** Killed clients may have held them. Each batch has its own timeout, because the total depends on the machine. */
  async #freeAfterBursts(): Promise<void> {
    for (let first = 0; first < this.#injector.burstNames; first += NAMES_AT_ONCE) {
      const burst = this.#fleet.writers[0].burst(first, NAMES_AT_ONCE, false);
      if (!(await this.#step("the names of bursts to be free", burst))) return;
      const errors = await burst;
      if (errors.length > 0)
        this.#unfinished.push(`${errors.length} of ${NAMES_AT_ONCE} names were not free: ${errors[0]}`);
    }
  }

  async #step(what: string, done: Promise<unknown>): Promise<boolean> {
    const { calmMs = CALM_MS } = this.#options;
    const late = sleep(calmMs, false, { ref: false });
    const outcome = await Promise.race([
      done.then(
        () => true,
        (error: unknown) => {
          this.#unfinished.push(`waiting for ${what}: ${error instanceof Error ? error.message : String(error)}`);
          return false;
        },
      ),
      late,
    ]);
    if (!outcome) this.#unfinished.push(`${what}: not so after ${calmMs} ms`);
    return outcome;
  }

  /** Reports what remains in the store after every lease must have expired. */
  async #gone(where: string, look: () => Promise<readonly string[]>): Promise<void> {
    const { ttlMs, roundingMs } = this.#deployment;
    const endMs = performance.now() + ttlMs + roundingMs + 5_000;
    let found = await look();
    while (found.length > 0 && performance.now() < endMs) {
      await sleep(100);
      found = await look();
    }
    this.#leaks.push(...found.map((each) => `${where}: ${each}`));
  }

  async #result(period: Span): Promise<RunResult> {
    for (const { resource, write } of this.#applied) this.#recorder.tell({ kind: "applied", resource, write });
    this.#recorder.tell({ kind: "ended" });
    this.#recorder.close();
    const files = (await readdir(this.#directory)).filter((file) => file.endsWith(".jsonl"));
    const recorded = readHistory(files.map((file) => join(this.#directory, file)));
    const deployment = this.#deployment;
    const recoveries = new Recoveries(this.#injector.closures ?? [], assemble(recorded), deployment);
    const events = recoveries.addPausesTo(recorded);
    const history = assemble(events);
    const { seed, minutes, scenario = "crashes", load = "full" } = this.#options;
    const { quietPeriods } = this.#injector;
    const findings = findingsOf(events, { deployment, scenario, quietPeriods, recoveries });
    const probe = await this.#probe?.stop();
    const peak = probe && trafficPeak(this.#traffic, history);
    const discounted = discountedPercent(history, period);
    const complaints = this.#allComplaints();
    const doubts = this.#shortfalls(findings.coverage);
    if (scenario === "blocked-loops") complaints.push(...complaintsOf("error", needlessLosses(events)));
    if (scenario !== "saturation") {
      complaints.push(...complaintsOf("error", recoveries.needlessRefusals()));
      if (peak !== undefined) complaints.push(...complaintsOf("traffic", excessRequests(peak, deployment)));
      for (const text of probe?.problems ?? []) doubts.push({ about: "timing", text });
      const text = `stalls took ${discounted}% of the time without faults, more than ${MAX_DISCOUNTED_PERCENT}%`;
      if (discounted > MAX_DISCOUNTED_PERCENT) doubts.push({ about: "timing", text });
    }
    return {
      engine: deployment.engine,
      scenario,
      load,
      slowdown: this.#slowdown,
      deployment: deployment.what,
      seed,
      minutes,
      faults: { ...this.#injector.counts, ...this.#fleet.commands.counts },
      quietPeriods: quietPeriods.length,
      ...findings,
      firstGrants: recoveries.firstGrants(),
      discountedPercent: discounted,
      probe,
      requestsPerGrant: peak?.requestsPerGrant,
      complaints,
      doubts,
    };
  }

  #allComplaints(): Complaint[] {
    const trouble = troubleFile(this.#directory);
    const errors = [
      ...(existsSync(trouble) ? [readFileSync(trouble, "utf8").trim()] : []),
      ...(this.#deployment.complaints ?? []),
      ...this.#fleet.commands.complaints,
    ];
    return [
      ...complaintsOf("error", errors),
      ...complaintsOf("unfinished", this.#unfinished),
      ...complaintsOf("leak", [...this.#leaks, ...this.#injector.leaks]),
    ];
  }

  #shortfalls(coverage: Coverage = {}): Doubt[] {
    const { minutes, scenario = "crashes", workloads, only } = this.#options;
    const { ttlMs, traits } = this.#deployment;
    // Under crashes, much is judged only in the quiet periods, whose length depends on the lease.
    const longLeaseMinutes = scenario === "recovery" ? MIN_RECOVERY_MINUTES : ttlMs / 5_000;
    const minMinutes = scenario !== "maintenance" && ttlMs >= LONG_TTL_MS ? longLeaseMinutes : 1;
    if (minutes < minMinutes || workloads !== undefined || only !== undefined) return minimalShortfalls(coverage);
    return shortfalls(coverage, minutes, traits, this.#workloads, scenario);
  }

  #line(endMs: number): string {
    const left = Math.max(0, Math.round((endMs - performance.now()) / 1000));
    const done = Object.values(this.#injector.counts).reduce((sum, each) => sum + each, 0);
    return `${left} s of faults left; ${done} faults, ${this.#applied.length} fenced writes; now: ${this.#injector.now}`;
  }
}
