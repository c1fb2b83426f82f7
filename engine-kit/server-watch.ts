/** Times `Subject.probe` during one attempt at a case, to tell a stalled server from a late engine. */
import { systemClock, type Timer } from "../src/runtime/clock.ts";
import { measureWait, type StallWatch } from "./stalls.ts";

const PROBE_INTERVAL_MS = 100;

export class ServerWatch {
  readonly #probe: () => Promise<unknown>;
  readonly #stalls: StallWatch;
  /** Measures the probe that is in flight. */
  #waitedMs: (() => number) | undefined;
  #timer: Timer | undefined;

  constructor(probe: () => Promise<unknown>, stalls: StallWatch) {
    this.#probe = probe;
    this.#stalls = stalls;
  }

  start(): void {
    this.stop();
    void this.#send();
  }

  /** A probe that is in flight counts up to this moment, because what follows may be an injected outage. */
  stop(): void {
    if (this.#waitedMs !== undefined) this.#stalls.recordProbe(this.#waitedMs());
    this.#waitedMs = undefined;
    this.#timer?.cancel();
  }

  async #send(): Promise<void> {
    const waitedMs = measureWait();
    this.#waitedMs = waitedMs;
    const [{ status }] = await Promise.allSettled([this.#probe()]);
    if (this.#waitedMs !== waitedMs) return;
    this.#waitedMs = undefined;
    // A case may have cut the probe's connection, which says nothing about the server's speed.
    if (status === "fulfilled") this.#stalls.recordProbe(waitedMs());
    this.#timer = systemClock.after(PROBE_INTERVAL_MS, () => void this.#send());
  }
}
