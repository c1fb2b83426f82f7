/** Waits for the ticks of a schedule on a wall clock that may jump. */
import { pause } from "../../core/locks/recipes/leader.ts";
import type { Tick } from "../calendar/cron.ts";
import { warning } from "../checks/job-warnings.ts";
import { isoTime } from "../calendar/time-zone.ts";
import type { ScheduledJob } from "./scheduled-job.ts";
import { CLOCK_CHECK_MS } from "./tick-run.ts";

const MAX_SPANS = 1_000;

/** Yields each tick after `latest` once, until the job stops. If several have passed, it yields only the last. */
export async function* ticksAfter(job: ScheduledJob, latest: Tick): AsyncIterable<Tick> {
  const { requests, name, ticks, stop, warn } = job;
  const { clock } = requests;
  const yielded = new TickSet();
  let current = latest;
  // A blocked event loop can deliver the stop before the timer of a tick that has come, which must still be reported.
  while (!stop.aborted || clock.wallMs() > current.endMs) {
    const nowMs = clock.wallMs();
    if (nowMs >= current.startMs && nowMs < current.endMs) {
      await pause(clock, Math.min(current.endMs - nowMs, CLOCK_CHECK_MS), stop);
      continue;
    }
    const previous = current;
    current = ticks(nowMs, { isExact: true });
    if (nowMs < previous.startMs) {
      const step = `this host's clock went back to ${isoTime(nowMs)}, before period ${previous.key}`;
      warn(warning("clock", name, `${step}. Ticks that have run are not repeated.`));
      continue;
    }
    if (current.startMs > previous.endMs) {
      const missed = `the ticks from ${ticks(previous.endMs).key} until before ${current.key}`;
      warn(warning("skipped", name, `this process skipped ${missed}, because it was paused or its clock jumped`));
    }
    if (yielded.has(current)) continue;
    yielded.add(current);
    yield current;
  }
}

/**
 * A clock can go back further than the store keeps its records. Remembering only the highest tick would stop the job
 * after a clock that was far ahead has been corrected. Consecutive ticks share one span.
 */
class TickSet {
  readonly #spans: { readonly startMs: number; endMs: number }[] = [];

  has({ startMs }: Tick): boolean {
    return this.#spans.some((span) => startMs >= span.startMs && startMs < span.endMs);
  }

  add({ startMs, endMs }: Tick): void {
    const last = this.#spans.at(-1);
    if (last?.endMs === startMs) last.endMs = endMs;
    else this.#spans.push({ startMs, endMs });
    if (this.#spans.length > MAX_SPANS) this.#spans.shift();
  }
}
