/**
 * What a call reports about the store, and what it leaves behind. One client makes calls through idle spells, latency, a
 * blocked event loop and outages. A rival holds one lock throughout, and every other name is requested only once.
 */
import * as fc from "fast-check";
import { SimulatedProcess, World } from "../../engine-kit/simulation/world.ts";
import { connect, type LockManager } from "../../src/index.ts";
import { Network } from "./network.ts";
import { FAIR_WEATHER } from "./program.ts";
import { pausesOf } from "./recovery.ts";
import type { Setting, SettingKind, Shape } from "./setting.ts";
import { inside } from "./system.ts";

interface CallStep {
  readonly do: "acquire" | "acquireAll" | "tryAcquire";
  readonly isBusy: boolean;
  readonly waitMs: number;
}

/** `stall` delays the open connections, whose data still arrives after they have been replaced. */
type FaultStep = { readonly do: "block" | "reset" | "restart" | "freeze" | "partition" | "stall"; readonly ms: number };

export interface OutageProgram {
  readonly seed: number;
  readonly storeWaitMs: number | undefined;
  readonly oneWayMs: number;
  /** Each step begins `afterMs` after the previous one began. */
  readonly steps: readonly ((CallStep | FaultStep) & { readonly afterMs: number })[];
}

interface Span {
  readonly fromMs: number;
  readonly toMs: number;
}

interface Call extends CallStep, Span {
  readonly result: string;
  /** For how long the client's event loop ran during the call. */
  readonly ranMs: number;
}

const BUSY_NAME = "busy";
const RESPONSE_MS = 1_000;
/** The latency at which an operation of each world, which can take several round trips, stays below `RESPONSE_MS`. */
const MAX_ONE_WAY_MS = { redis: 150, record: 50, redlock: 40, zookeeper: 30 };
/** With more latency, a new connection and its first request take longer than `RESPONSE_MS`. */
const MAX_RECONNECTING_ONE_WAY_MS = 40;
/** Outlasts a waiter's lease. */
const LONG_WAIT_MS = 12_000;
const CLEANUP_MS = 6_000;

const between = (min: number, max: number) => fc.integer({ min, max });
const durationMs = fc.oneof(between(1, 1_000), between(1_000, 8_000), between(8_000, 45_000));
const afterMs = fc.oneof(between(0, 20), between(0, 1_000), between(0, 3_000), between(10_000, 15_000));

export function outagePrograms(kind: SettingKind): fc.Arbitrary<OutageProgram> {
  const { faults } = kind.shapeOf({ leases: "default" });
  const maxMs = MAX_ONE_WAY_MS[kind.name];
  const call = fc.record({
    do: fc.constantFrom("acquire", "acquireAll", "tryAcquire"),
    isBusy: fc.boolean(),
    waitMs: fc.oneof(between(1, 1_000), between(250, 400), between(1_000, 3_000), fc.constant(LONG_WAIT_MS)),
    afterMs,
  });
  const offered = ["reset", "restart", "partition", "stall"].filter((each) => faults.includes(each));
  const fault = fc.record({ do: fc.constantFrom("block", "freeze", ...offered), ms: durationMs, afterMs });
  return fc.record({
    seed: between(1, 1_000_000),
    storeWaitMs: fc.oneof({ arbitrary: fc.constant(undefined), weight: 3 }, fc.constantFrom(RESPONSE_MS, 5_000)),
    oneWayMs: fc.oneof(between(0, Math.min(maxMs, MAX_RECONNECTING_ONE_WAY_MS)), between(0, maxMs), fc.constant(maxMs)),
    steps: fc.array(fc.oneof({ arbitrary: call, weight: 2 }, { arbitrary: fault, weight: 1 }), {
      minLength: 1,
      maxLength: 16,
      size: "max",
    }),
  });
}

/** Resolves to the violations, each of which starts with the name of its check. */
export function playOutages(program: OutageProgram, kind: SettingKind): Promise<string[]> {
  return new OutageRun(program, kind).play();
}

class OutageRun {
  readonly #program: OutageProgram;
  readonly #world: World;
  readonly #network: Network;
  readonly #setting: Setting;
  readonly #shape: Shape;
  readonly #client: SimulatedProcess;
  readonly #calls: Promise<Call>[] = [];
  readonly #outages: (Span & FaultStep)[] = [];
  #names = 0;
  #resets = 0;

  constructor(program: OutageProgram, kind: SettingKind) {
    const setup = { leases: "default", durableNodes: true, watch: "all", clockStepMs: 1, serverSkewMs: 0 } as const;
    this.#program = program;
    this.#world = new World(program.seed);
    this.#network = new Network(this.#world, { ...FAIR_WEATHER });
    this.#setting = kind.create(this.#network, setup);
    this.#shape = kind.shapeOf(setup);
    this.#client = new SimulatedProcess(this.#world, "client", 0);
  }

  play(): Promise<string[]> {
    return inside(this.#world, this.#setting, () => this.#run()).finally(() => this.#setting.dispose?.());
  }

  async #run(): Promise<string[]> {
    const { seed, storeWaitMs, oneWayMs, steps } = this.#program;
    const [world, client, setting] = [this.#world, this.#client, this.#setting];
    const rivalProcess = new SimulatedProcess(world, "rival", 0);
    await this.#finish(Promise.resolve(setting.prepare?.()));
    const rival = await this.#finish(start(rivalProcess, () => connect(setting.engineFor(rivalProcess, 1))));
    const held = await this.#finish(start(rivalProcess, () => rival.acquire(BUSY_NAME)));
    const locks = await this.#finish(start(client, () => connect(setting.engineFor(client, 0), { storeWaitMs })));
    // On Redis, this also makes half of the clients replace the application's connection with one of their own.
    if (seed % 2 === 1) for (const link of this.#network.linksOf(client)) link.stall(700);
    await this.#finish(start(client, () => locks.request("first use", { storeWaitMs: 10_000 }, () => {})));
    await this.#live(world.nowMs + 1_000);
    this.#network.distanceMs = oneWayMs;

    for (const step of steps) {
      await this.#live(world.nowMs + step.afterMs);
      if ("waitMs" in step) this.#calls.push(start(client, () => this.#call(locks, step)));
      else this.#inject(step);
    }
    const calls = await this.#finish(Promise.all(this.#calls));
    const calmMs = Math.max(world.nowMs, client.pausedUntilMs, ...this.#outages.map(({ toMs }) => toMs));
    await this.#live(calmMs + CLEANUP_MS);
    const remains = await this.#finish(start(rivalProcess, () => rival.query({ prefix: "free" })));
    return [
      ...calls.flatMap((call) =>
        this.#judge(call, calls, held.isHeld()).map((check) => `${check}: ${JSON.stringify(call)}`),
      ),
      ...remains.held.map(({ name }) => `orphan: ${name} is locked by nobody`),
    ];
  }

  async #call(locks: LockManager, step: CallStep): Promise<Call> {
    const [fromMs, runMs] = [this.#world.nowMs, this.#client.runMs];
    const freeName = (): string => `free-${this.#names++}`;
    const name = step.isBusy ? BUSY_NAME : freeName();
    const acquiring =
      step.do === "tryAcquire"
        ? locks.tryAcquire(name)
        : locks[step.do](step.do === "acquire" ? name : [name, freeName()], { waitMs: step.waitMs });
    const result = await acquiring.then(
      (lock) => (lock === null ? "busy" : (void lock.release(), "granted")),
      (error) => (error.code === "LOCK_TIMEOUT" ? "busy" : `${error.code}: ${error.message}`),
    );
    return { ...step, fromMs, toMs: this.#world.nowMs, ranMs: this.#client.runMs - runMs, result };
  }

  #inject(step: FaultStep): void {
    const [network, client, { nowMs }] = [this.#network, this.#client, this.#world];
    const isSlow = this.#program.oneWayMs > MAX_RECONNECTING_ONE_WAY_MS;
    if (step.do === "block") client.pause(step.ms);
    else if (step.do === "reset") for (const link of network.linksOf(client)) link.reset();
    else if (step.do === "stall") for (const link of network.linksOf(client)) link.stall(step.ms);
    else if (step.do === "partition")
      for (const each of this.#setting.servers) network.partition(client, each, step.ms);
    else for (const server of this.#setting.servers.keys()) this.#setting.apply({ ...step, server });

    // A session engine also reconnects after a long block.
    const reconnects = step.do === "reset" || (step.do === "block" && this.#shape.failoverMs !== undefined);
    // A further reset can hit the reconnection, and is then a refused connection.
    const isRepeated = step.do === "reset" && this.#resets++ > 0;
    const isOutage = reconnects ? isSlow || isRepeated : step.do !== "block";
    if (isOutage) this.#outages.push({ ...step, fromMs: nowMs, toMs: nowMs + (step.do === "reset" ? 0 : step.ms) });
  }

  /** Returns the checks that `call` violates. */
  #judge(call: Call, calls: readonly Call[], isRivalHolding: boolean): string[] {
    const isUnavailable = call.result.startsWith("ENGINE_UNAVAILABLE");
    // A blocked client learns only when it resumes that its connection has failed.
    const blockedMs = this.#program.steps.reduce((sum, step) => sum + (step.do === "block" ? step.ms : 0), 0);
    const outages = this.#outages.filter(({ fromMs }) => fromMs <= call.toMs);
    const { recoveryMs } = this.#shape;
    const isPaused = call.result.includes("may have lost locks") && this.#isInPause(call, blockedMs);
    const isDisturbed = isPaused || outages.some(({ toMs }) => call.fromMs <= toMs + recoveryMs + blockedMs);
    // A lock that was busy before the outage is reported as such until the manager has noticed the silence.
    const noticeMs = call.isBusy ? 2 * RESPONSE_MS : -1;
    const isInOutage = this.#outages.some(
      (outage) => outage.do !== "stall" && outage.fromMs < call.fromMs && call.toMs < outage.toMs,
    );
    // A wait that ends before the store has responded must not call the lock busy either.
    const requests = call.do === "acquireAll" && !call.isBusy ? 2 : 1;
    const responses = this.#reconnectsSlowly(call, calls) ? requests + 1 : requests;
    // A slow reconnection looks like a silence, after which a holder is doubted for half a second.
    const doubtMs = call.isBusy && responses > requests ? 500 : 0;
    const hadTime = call.do === "tryAcquire" || call.waitMs > responses * RESPONSE_MS + doubtMs;
    const { storeWaitMs } = this.#program;
    const silentMs = call.ranMs - this.#lateResponseMs(call, calls);
    const checks = {
      "healthy-unavailable": isUnavailable && !isDisturbed && hadTime,
      "free-busy": call.result === "busy" && !call.isBusy,
      "slow-attempt": isInOutage && call.do === "tryAcquire" && silentMs > (storeWaitMs ?? 4_000) + RESPONSE_MS,
      // The opposites, so that caution cannot pass.
      "outage-unreported": isInOutage && !isUnavailable && call.ranMs > noticeMs,
      "free-refused": call.result !== "granted" && !call.isBusy && !isDisturbed && hadTime && blockedMs === 0,
      "busy-granted": call.result === "granted" && call.isBusy && isRivalHolding,
    };
    return Object.keys(checks).filter((check) => checks[check]);
  }

  /** Whether `call` pays for a new connection on a slow network. An idle client reconnects only when it is used. */
  #reconnectsSlowly(call: Call, calls: readonly Call[]): boolean {
    if (this.#program.oneWayMs <= MAX_RECONNECTING_ONE_WAY_MS) return false;
    const answered = calls.filter(({ result, toMs }) => ["granted", "busy"].includes(result) && toMs <= call.fromMs);
    return this.#outages.some(({ toMs }) => toMs <= call.fromMs && answered.every(({ fromMs }) => fromMs < toMs));
  }

  /** How long after the start of `call` the network may deliver a delayed response to another call, which ends a silence. */
  #lateResponseMs(call: Call, calls: readonly Call[]): number {
    const delays = this.#outages.filter(
      (outage) =>
        (outage.do === "partition" || outage.do === "stall") &&
        outage.toMs < call.toMs &&
        calls.some((other) => other !== call && other.fromMs <= outage.fromMs && outage.toMs <= other.toMs),
    );
    return Math.max(0, ...delays.map(({ toMs }) => toMs - call.fromMs));
  }

  /** Whether `call` overlaps the documented pause after a restart. */
  #isInPause(call: Call, blockedMs: number): boolean {
    const steps = this.#outages.map((outage) => ({ ...outage, atMs: outage.fromMs, server: 0 }));
    const pauses = pausesOf({ steps }, this.#shape, []);
    return pauses.some(({ fromMs, toMs }) => fromMs <= call.toMs && call.fromMs <= toMs + blockedMs);
  }

  #live(untilMs: number): Promise<void> {
    return this.#world.live(untilMs, () => {});
  }

  /** Runs the world until `work` settles. */
  async #finish<T>(work: Promise<T>): Promise<T> {
    const state = { isSettled: false };
    const settle = (): void => void (state.isSettled = true);
    work.then(settle, settle);
    const untilMs = this.#world.nowMs + 300_000;
    do {
      if (this.#world.nowMs > untilMs) throw new Error("a call has not ended after five minutes");
      await this.#live(this.#world.nowMs + 100);
      await Promise.resolve();
    } while (!state.isSettled);
    return await work;
  }
}

function start<T>(process: SimulatedProcess, work: () => Promise<T>): Promise<T> {
  return new Promise((resolve) => process.after(0, () => resolve(work())));
}
