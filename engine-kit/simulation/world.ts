/**
 * A deterministic simulation of time, of processes with their own clocks and pauses, and of delayed, lost or duplicated
 * messages. The same seed produces the same sequence of events.
 */
import { setImmediate as turn } from "node:timers/promises";
import type { Clock, Timer } from "../../src/runtime/clock.ts";

interface Event {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
  readonly isPassive: boolean;
}

const START_WALL_MS = 1_750_000_000_000;
/** Time advances before any timer fires. Otherwise a wait for the remainder of a rounding error would never end. */
const MIN_TIMER_MS = 0.001;
/** Bounds the wait for `setImmediate` callbacks, which may belong to another world in this process. */
const MAX_TURNS = 8;

export class World {
  nowMs = 0;
  events = 0;
  /** The process to which the current event was delivered. */
  running: SimulatedProcess | undefined;
  #seed: number;
  #order = 0;
  readonly #heap: Event[] = [];

  constructor(seed: number) {
    this.#seed = (seed * 2_654_435_761) >>> 0 || 1;
  }

  /** A number in [0, 1): xorshift32, by G. Marsaglia. */
  random(): number {
    let x = this.#seed;
    x ^= x << 13;
    x >>>= 0;
    x ^= x >>> 17;
    x ^= x << 5;
    this.#seed = x >>> 0;
    return this.#seed / 2 ** 32;
  }

  chance(share: number): boolean {
    return this.random() < share;
  }

  between(least: number, most: number): number {
    return least + this.random() * (most - least);
  }

  /**
   * Runs `run` in `delayMs` of this world's time. A passive event starts no asynchronous work unless it delivers to a process,
   * which saves a turn of the event loop.
   */
  after(delayMs: number, run: () => void, isPassive: boolean = false): void {
    const event = { atMs: this.nowMs + Math.max(0, delayMs), order: this.#order++, run, isPassive };
    const heap = this.#heap;
    let index = heap.length;
    for (; index > 0; index = (index - 1) >> 1) {
      const parent = heap[(index - 1) >> 1];
      if (parent === undefined || !before(event, parent)) break;
      heap[index] = parent;
    }
    heap[index] = event;
  }

  /** Runs until `untilMs`. `observe` is called after every event, when all promises have settled. */
  async live(untilMs: number, observe: () => void): Promise<void> {
    for (let next = this.#heap[0]; next !== undefined && next.atMs <= untilMs; next = this.#heap[0]) {
      this.#pop();
      this.nowMs = next.atMs;
      this.events++;
      this.running = undefined;
      next.run();
      if (next.isPassive && this.running === undefined) continue;
      // Otherwise a `setImmediate` callback would run only after the next event, which may be seconds of virtual time later.
      let turns = 0;
      do await turn();
      while (++turns < MAX_TURNS && process.getActiveResourcesInfo?.().includes("Immediate"));
      observe();
    }
    this.nowMs = Math.max(this.nowMs, untilMs);
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let index = 0;
    for (;;) {
      const left = heap[2 * index + 1];
      if (left === undefined) break;
      const right = heap[2 * index + 2];
      const useRight = right !== undefined && before(right, left);
      const child = useRight ? right : left;
      if (before(last, child)) break;
      heap[index] = child;
      index = 2 * index + (useRight ? 2 : 1);
    }
    heap[index] = last;
  }
}

function before(left: Event, right: Event): boolean {
  return left.atMs < right.atMs || (left.atMs === right.atMs && left.order < right.order);
}

/** A simulated process. Its clock drifts, and it can be paused. */
export class SimulatedProcess implements Clock {
  readonly name: string;
  readonly world: World;
  readonly #rate: number;
  #pausedUntilMs = 0;
  #pausedMs = 0;
  #dead = false;
  #steppedMs = 0;

  constructor(world: World, name: string, drift: number) {
    this.world = world;
    this.name = name;
    this.#rate = 1 + drift;
  }

  get dead(): boolean {
    return this.#dead;
  }

  get paused(): boolean {
    return this.world.nowMs < this.#pausedUntilMs;
  }

  /** The world's time at which the latest pause ends. */
  get pausedUntilMs(): number {
    return this.#pausedUntilMs;
  }

  /** Its running time on its own clock, excluding pauses. */
  get runMs(): number {
    const leftMs = Math.max(0, this.#pausedUntilMs - this.world.nowMs);
    return (this.world.nowMs - this.#pausedMs + leftMs) * this.#rate;
  }

  /** Converts a duration on its own clock to the world's time. */
  toWorldMs(ms: number): number {
    return ms / this.#rate;
  }

  /** Like SIGSTOP: no code runs, but the clocks advance. */
  pause(ms: number): void {
    const untilMs = Math.max(this.#pausedUntilMs, this.world.nowMs + ms);
    this.#pausedMs += untilMs - Math.max(this.#pausedUntilMs, this.world.nowMs);
    this.#pausedUntilMs = untilMs;
  }

  /** Steps its wall clock. */
  stepClock(ms: number): void {
    this.#steppedMs += ms;
  }

  /** Like SIGKILL. */
  kill(): void {
    this.#dead = true;
  }

  /** Runs `work` now or when the process resumes. A killed process never runs it. */
  deliver(work: () => void): void {
    if (this.#dead) return;
    if (this.paused) {
      this.world.after(this.#pausedUntilMs - this.world.nowMs, () => this.deliver(work), true);
      return;
    }
    this.world.running = this;
    work();
  }

  monotonicMs(): number {
    return this.world.nowMs * this.#rate;
  }

  wallMs(): number {
    return START_WALL_MS + this.#steppedMs + this.world.nowMs * this.#rate;
  }

  after(delayMs: number, run: () => void): Timer {
    let cancelled = false;
    const afterMs = Math.max(this.toWorldMs(delayMs), MIN_TIMER_MS);
    this.world.after(afterMs, () => cancelled || this.deliver(() => cancelled || run()), true);
    return {
      cancel: () => {
        cancelled = true;
      },
    };
  }

  stayAlive(): Timer {
    return { cancel: () => {} };
  }

  random(): number {
    return this.world.random();
  }

  randomBytes(size: number): Uint8Array {
    return Uint8Array.from({ length: size }, () => Math.floor(this.world.random() * 256));
  }
}
