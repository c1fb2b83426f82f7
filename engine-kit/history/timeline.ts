/** An index of the time spans in which faults excuse or delay operations. */
import type { Disturbance, Span } from "./operation.ts";

export class Timeline<T extends Span = Disturbance> {
  /** Sorted by start. `latestEndMs[i]` is the latest end among the first i + 1 spans. */
  readonly #spans: readonly T[];
  readonly #latestEndMs: number[] = [];

  constructor(spans: readonly T[]) {
    this.#spans = spans.toSorted((left, right) => left.fromMs - right.fromMs);
    let latest = -Infinity;
    for (const { toMs } of this.#spans) this.#latestEndMs.push((latest = Math.max(latest, toMs)));
  }

  /** A span that overlaps [fromMs, toMs]. Cost: logarithmic, and linear in the spans that overlap. */
  overlapping(fromMs: number, toMs: number): T | undefined {
    const [latest] = this.allOverlapping(fromMs, toMs);
    return latest;
  }

  /** The spans that overlap [fromMs, toMs], latest first. */
  *allOverlapping(fromMs: number, toMs: number): Generator<T> {
    for (let index = this.#lastBefore(toMs); index >= 0 && (this.#latestEndMs[index] ?? 0) >= fromMs; index--) {
      const span = this.#spans[index];
      if (span !== undefined && span.toMs >= fromMs) yield span;
    }
  }

  /** How much of [fromMs, toMs] lies within any span that `counts`. */
  coveredMs(fromMs: number, toMs: number, counts: (span: T) => boolean = () => true): number {
    let coveredMs = 0;
    let cursor = fromMs;
    for (const span of [...this.allOverlapping(fromMs, toMs)].filter(counts).toReversed()) {
      const endMs = Math.min(span.toMs, toMs);
      coveredMs += Math.max(0, endMs - Math.max(span.fromMs, cursor));
      cursor = Math.max(cursor, endMs);
    }
    return coveredMs;
  }

  /** The time at which `calmMs` outside all spans have passed since `fromMs`. Linear in the spans until then. */
  afterCalm(fromMs: number, calmMs: number): number {
    const last = this.#lastBefore(fromMs);
    let cursor = Math.max(fromMs, this.#latestEndMs[last] ?? fromMs);
    let leftMs = calmMs;
    for (let index = last + 1; ; index++) {
      const span = this.#spans[index];
      if (span === undefined || span.fromMs >= cursor + leftMs) return cursor + leftMs;
      leftMs -= Math.max(0, span.fromMs - cursor);
      cursor = Math.max(cursor, span.toMs);
    }
  }

  /** The longest stretch of [fromMs, toMs] without any span; undefined when there is none. */
  longestCalm(fromMs: number, toMs: number): { readonly fromMs: number; readonly toMs: number } | undefined {
    let best: { fromMs: number; toMs: number } | undefined;
    const consider = (from: number, to: number): void => {
      if (to > from && (best === undefined || to - from > best.toMs - best.fromMs)) best = { fromMs: from, toMs: to };
    };
    let cursor = fromMs;
    for (const span of this.#spans) {
      if (span.fromMs >= toMs) break;
      if (span.toMs <= cursor) continue;
      consider(cursor, span.fromMs);
      cursor = span.toMs;
    }
    consider(cursor, toMs);
    return best;
  }

  #lastBefore(atMs: number): number {
    let low = 0;
    let high = this.#spans.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#spans[middle]?.fromMs ?? 0) <= atMs) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }
}
