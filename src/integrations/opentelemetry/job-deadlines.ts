/** Remembers by when each job that this process has attempted must be handled again. */
import type { Attributes, ObservableResult } from "@opentelemetry/api";
import { systemClock } from "../../runtime/clock.ts";
import type { JobEvent } from "../../index.ts";

/** The SDK's default cardinality limit. */
const MAX_JOBS = 2_000;

export class JobDeadlines {
  readonly #jobs = new Map<string, { readonly dueMs: number; readonly attributes: Attributes }>();

  record({ engine, name, outcome, nextSuccessDueMs }: JobEvent, attributes: Attributes): void {
    if (nextSuccessDueMs === undefined) return;
    const key = `${engine}:${name}`;
    const previous = this.#jobs.get(key);
    if (previous !== undefined && (outcome === "failed" || outcome === "skipped")) return;
    this.#jobs.delete(key);
    // A backfill reports an earlier deadline.
    this.#jobs.set(key, { dueMs: Math.max(nextSuccessDueMs, previous?.dueMs ?? 0), attributes });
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
