/** Tells the schedules of one manager about triggers, pauses and lost records. Without any, a poll is one read. */
import { TRIGGER_LOG } from "../../core/contract/markers.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import { pause } from "../../core/locks/recipes/leader.ts";
import type { Trigger } from "../records/job-records.ts";
import { changedSince, openTriggerLog } from "../records/trigger-log.ts";
import { inTurn } from "./lanes.ts";
import type { ScheduledJob } from "./scheduled-job.ts";

export const DEFAULT_POLL_MS = 5_000;

/** Two readings of the time of one loss differ by their latency. */
const SAME_LOSS_MS = 1_000;

const watches = new WeakMap<Requests, TriggerWatch>();

/**
 * Calls `onTrigger` at least once for each pending trigger, until the returned function is called. With a `triggerPollMs`
 * of 0, that covers only the triggers that are pending now.
 */
export function watchTriggers(job: ScheduledJob, onTrigger: (trigger: Trigger) => void): () => void {
  const watch = watches.get(job.requests) ?? new TriggerWatch(job.requests);
  watches.set(job.requests, watch);
  return watch.add(job, onTrigger);
}

class TriggerWatch {
  readonly #requests: Requests;
  readonly #listeners = new Map<ScheduledJob, (trigger: Trigger) => void>();
  /** The jobs whose records have yet to be read. */
  readonly #unread = new Set<ScheduledJob>();
  /** The last entry of the log at the last poll. */
  #seen: string | undefined;
  /** The last loss that the engine had seen at the last poll. Monotonic. */
  #lossAtMs = -Infinity;
  #isPolling = false;
  /** Ends the pause after the current poll. */
  #wakeUp = new AbortController();

  constructor(requests: Requests) {
    this.#requests = requests;
  }

  add(job: ScheduledJob, onTrigger: (trigger: Trigger) => void): () => void {
    this.#listeners.set(job, onTrigger);
    this.#unread.add(job);
    if (this.#isPolling) this.#wakeUp.abort();
    else void this.#pollWhileWatched();
    return () => {
      this.#listeners.delete(job);
      this.#unread.delete(job);
      if (this.#listeners.size === 0) this.#wakeUp.abort();
    };
  }

  async #pollWhileWatched(): Promise<void> {
    const { clock, engine } = this.#requests;
    let unwatch: (() => void) | undefined;
    this.#isPolling = true;
    while (this.#listeners.size > 0) {
      this.#wakeUp = new AbortController();
      const { signal } = this.#wakeUp;
      // The next poll makes up for a failure, and the ticks report an unusable store.
      const hasRead = await this.#poll(signal).catch(() => false);
      // An engine knows its service only once it has connected.
      const { scope, triggerPollMs = DEFAULT_POLL_MS } = engine.traits;
      const isOff = triggerPollMs === 0;
      // A store within the process loses no notification. Polls would slow down a test that advances its clock by months.
      if (hasRead && !isOff && scope === "process") unwatch ??= engine.watch?.(TRIGGER_LOG, () => this.#wakeUp.abort());
      if (!hasRead || (!isOff && unwatch === undefined)) await pause(clock, triggerPollMs || DEFAULT_POLL_MS, signal);
      else if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
    }
    unwatch?.();
    this.#isPolling = false;
  }

  /** Resolves to whether every read has succeeded. */
  async #poll(signal: AbortSignal): Promise<boolean> {
    const log = await openTriggerLog(this.#requests, signal);
    if (log.at(-1) !== this.#seen) {
      const mayHaveChanged = changedSince(log, this.#seen);
      for (const job of this.#listeners.keys()) if (mayHaveChanged(job.storedName)) this.#unread.add(job);
      this.#seen = log.at(-1);
    }
    if (await this.#hasNewLoss()) for (const job of this.#listeners.keys()) this.#unread.add(job);
    // The previous release does not announce a resumption, and a flush would bring the pause back.
    const paused = [...this.#listeners.keys()].filter(({ memory }) => memory.isPaused);
    await Promise.all(paused.map((job) => inTurn(this.#requests, () => this.#checkPause(job))));
    const reads = [...this.#unread].map((job) => inTurn(this.#requests, () => this.#read(job)));
    return (await Promise.allSettled(reads)).every(({ status }) => status === "fulfilled");
  }

  /** A restart or a failover can lose the latest records and keep the log. The connection that read it has seen that. */
  async #hasNewLoss(): Promise<boolean> {
    const { clock, engine } = this.#requests;
    const sinceLossMs = await engine.sinceLossMs(TRIGGER_LOG);
    const previousMs = this.#lossAtMs;
    this.#lossAtMs = clock.monotonicMs() - sinceLossMs;
    return this.#lossAtMs > previousMs + SAME_LOSS_MS;
  }

  async #checkPause(job: ScheduledJob): Promise<void> {
    if (!job.stop.aborted && (await job.records.readPause()) === null) this.#unread.add(job);
  }

  async #read(job: ScheduledJob): Promise<void> {
    if (job.stop.aborted) return void this.#unread.delete(job);
    await job.memory.refresh();
    const trigger = await job.records.readTrigger(this.#requests.clock.wallMs());
    this.#unread.delete(job);
    if (trigger !== null) this.#listeners.get(job)?.(trigger);
  }
}
