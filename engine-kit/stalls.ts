/** Detects periods in which this process or its server did not run. */
import { systemClock, type Timer } from "../src/runtime/clock.ts";

const BEAT_MS = 20;

/** The longest stalls that the code under test did not cause by computing. */
export interface StallEvidence {
  readonly machineMs: number;
  /** Undefined if no probe has reported. */
  readonly serverMs: number | undefined;
}

/** Returns a function that gives the time since this call in which the process used no CPU, in milliseconds. */
export function measureWait(): () => number {
  const startMs = systemClock.monotonicMs();
  const before = process.cpuUsage();
  return () => {
    const { user, system } = process.cpuUsage(before);
    return systemClock.monotonicMs() - startMs - (user + system) / 1_000;
  };
}

/** Measures the longest stalls between construction and `end()`. */
export class StallWatch {
  #longestMs = 0;
  #machineMs = 0;
  #serverMs: number | undefined;
  #lastMs = systemClock.monotonicMs();
  #waitedMs = measureWait();
  #timer: Timer;

  constructor() {
    this.#timer = this.#next();
  }

  /** The longest stall of the event loop so far, whatever its cause, in milliseconds. */
  get longestMs(): number {
    this.#beat();
    return this.#longestMs;
  }

  get evidence(): StallEvidence {
    this.#beat();
    return { machineMs: this.#machineMs, serverMs: this.#serverMs };
  }

  /** Records how long the server took to respond to a request that bypassed the code under test. */
  recordProbe(ms: number): void {
    this.#serverMs = Math.max(this.#serverMs ?? 0, ms);
  }

  /** Stops measuring and returns `longestMs`. */
  end(): number {
    this.#timer.cancel();
    return this.longestMs;
  }

  #next(): Timer {
    return systemClock.after(BEAT_MS, () => {
      this.#beat();
      this.#timer = this.#next();
    });
  }

  #beat(): void {
    const nowMs = systemClock.monotonicMs();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lastMs - BEAT_MS);
    this.#machineMs = Math.max(this.#machineMs, this.#waitedMs() - BEAT_MS);
    this.#lastMs = nowMs;
    this.#waitedMs = measureWait();
  }
}
