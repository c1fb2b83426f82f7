/**
 * What happens to locks, for whoever subscribes with `node:diagnostics_channel`. Events are made for subscribers only: without them each
 * channel costs one look at a property. docs/guide/telemetry.md lists the channels. Request ids and published values are never told.
 */
import { channel, type Channel, tracingChannel, type TracingChannel } from "node:diagnostics_channel";
import type { LockLostError } from "../../runtime/errors.ts";
import type { LockMode } from "../contract/queue.ts";

/** What `tracing:holdfast:acquire:…` tells: one request, the same object from `start` to `asyncEnd`. */
export interface AcquireEvent {
  readonly name: string;
  readonly mode: LockMode;
  /** How many may be held at once: 1, a semaphore's permits, `Infinity` for readers. */
  readonly limit: number;
  /** "memory", "redis" … */
  readonly engine: string;
  readonly steal: boolean;
  /** A candidate for leadership: it may wait for days. */
  readonly isElection: boolean;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** From `asyncStart` on: the held lock; null when the name was busy and the request was not to wait. */
  result?: HoldEvent | null;
  /** From `error` on. */
  error?: unknown;
}

/** What `holdfast:held`, `holdfast:lost` and `holdfast:released` tell: one held lock, the same object in all of its events. */
export interface HoldEvent {
  readonly name: string;
  readonly mode: LockMode;
  /** "memory", "redis" … */
  readonly engine: string;
  readonly token: bigint;
  /** The term of a leader: it may last for days. */
  readonly isElection: boolean;
  /** From `holdfast:lost` on. */
  loss?: LockLostError;
}

/** What `tracing:holdfast:run:…` tells: one callback of `request`, `lead` or a recipe, which runs while the lock is held. */
export interface RunEvent {
  readonly hold: HoldEvent;
  /** What the callback threw; from `error` on. */
  error?: unknown;
}

export const acquiring: TracingChannel<unknown, AcquireEvent> = tracingChannel("holdfast:acquire");
export const running: TracingChannel<unknown, RunEvent> = tracingChannel("holdfast:run");
export const held: Channel = channel("holdfast:held");
export const lost: Channel = channel("holdfast:lost");
export const released: Channel = channel("holdfast:released");

/** Runs `work` between the events of `tracing`. Subscribers see what `shown` makes of its result, not the result itself. */
export async function traced<T, Event extends object>(
  tracing: TracingChannel<unknown, Event>,
  event: Event,
  work: () => Promise<T>,
  shown: (result: T) => unknown,
): Promise<T> {
  const results: T[] = [];
  await tracing.tracePromise(async () => shown((results[0] = await work())), event);
  return results[0] as T;
}
