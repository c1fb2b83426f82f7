/** Remembers by when each job that this process has attempted must be handled again. */
import type { Attributes, ObservableResult } from "@opentelemetry/api";
import { MAX_EARLY_MS } from "../../jobs/calendar/period.ts";
import { systemClock } from "../../runtime/clock.ts";
import type { JobEvent } from "../../index.ts";

/** The SDK's default cardinality limit. */
const MAX_JOBS = 2_000;

interface Deadline {
  /** The start of the period that was last attempted. */
  readonly startMs: number;
  readonly dueMs: number;
  readonly attributes: Attributes;
}

export class JobDeadlines {
  readonly #jobs = new Map<string, Deadline>();

  record({ engine, name, period, outcome, nextSuccessDueMs }: JobEvent, attributes: Attributes): void {
    if (nextSuccessDueMs === undefined) return;
    const key = `${engine}:${name}`;
    const startMs = Number(period.startMs);
    // A period in the future, from `at` or from a clock that has been corrected since, must not hide a stopped job.
    const futureMs = systemClock.wallMs() + MAX_EARLY_MS;
    const known = this.#jobs.get(key);
    const previous = known !== undefined && known.startMs <= futureMs ? known : undefined;
    if (previous !== undefined && (outcome === "failed" || outcome === "skipped" || startMs > futureMs)) return;
    this.#jobs.delete(key);
    // A backfill reports an earlier deadline.
    this.#jobs.set(key, { startMs, dueMs: Math.max(nextSuccessDueMs, previous?.dueMs ?? 0), attributes });
    const [oldest = key] = this.#jobs.keys();
    if (this.#jobs.size > MAX_JOBS) this.#jobs.delete(oldest);
  }

  /** Reports the seconds by which each job is overdue, or 0. */
  observe(result: ObservableResult): void {
    const nowMs = systemClock.wallMs();
    for (const { dueMs, attributes } of this.#jobs.values())
      result.observe(Math.max(0, nowMs - dueMs) / 1_000, attributes);
  }
}
