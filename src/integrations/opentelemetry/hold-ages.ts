/** Finds the oldest current hold of each time series. The histogram of durations sees a hold only when it ends. */
import type { Attributes, ObservableResult } from "@opentelemetry/api";
import { systemClock } from "../../runtime/clock.ts";

/** The SDK's default cardinality limit. */
const MAX_SERIES = 2_000;

interface Series {
  readonly attributes: Attributes;
  /** In the order of their grants. Monotonic. */
  readonly holds: Set<{ readonly fromMs: number }>;
  /** Whether the latest observation found a hold. The SDK can repeat that value until it is given another. */
  isRaised: boolean;
}

export class HoldAges {
  readonly #series = new Map<string, Series>();

  /** Adds a hold that begins now, and returns the function that removes it. */
  add(attributes: Attributes): () => void {
    const key = JSON.stringify(attributes);
    const series = this.#series.get(key) ?? { attributes, holds: new Set(), isRaised: false };
    const hold = { fromMs: systemClock.monotonicMs() };
    this.#series.set(key, series);
    series.holds.add(hold);
    return () => {
      if (series.holds.delete(hold)) this.#trim(key, series);
    };
  }

  /** Removes all holds, for a time in which their ends would go unnoticed. */
  clear(): void {
    for (const { holds } of this.#series.values()) holds.clear();
  }

  /** Reports the age of each oldest hold in seconds, or 0 if there is none. */
  observe(result: ObservableResult): void {
    const nowMs = systemClock.monotonicMs();
    for (const [key, series] of this.#series) {
      const [oldest] = series.holds;
      result.observe(oldest === undefined ? 0 : (nowMs - oldest.fromMs) / 1_000, series.attributes);
      series.isRaised = oldest !== undefined;
      this.#trim(key, series);
    }
  }

  #trim(key: string, { holds, isRaised }: Series): void {
    if (this.#series.size > MAX_SERIES && holds.size === 0 && !isRaised) this.#series.delete(key);
  }
}
