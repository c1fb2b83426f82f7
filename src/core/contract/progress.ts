/** How an engine tells the lock manager what happens to a request. The manager decides whether that is an outage. */
import type { Client } from "./client.ts";
import type { Pause } from "./recovery-gate.ts";

/**
 * Receives the events of one request. They are the basis of `storeWaitMs`, which runs from `sent` or a failure until
 * `queued`, and of the error at the end of `waitMs`. A waiting request without any report counts as queued.
 */
export interface Progress {
  /** The request has been sent, or waits to be sent. */
  sent(): void;
  /** The store has responded, so only contention keeps the request waiting. `holder` is one of the holders, if known. */
  queued(holder?: Client): void;
  /** An attempt has failed, possibly only because a connection must be replaced. The engine retries. */
  failed(error: unknown): void;
  /** Like `failed`, for an error that a mere reconnection cannot cause, such as a failed attempt to connect. */
  unavailable(error: unknown): void;
  /**
   * The store responds, but grants nothing until the pause ends.
   * @internal
   */
  paused(pause: Pause): void;
  /**
   * Names the part of the store that has the lock, if parts can fail independently.
   * @internal
   */
  routed(shard: string): void;
  /**
   * When the call times out, on the wall clock, which threads share. Undefined if it has no `waitMs`.
   * @internal
   */
  readonly timesOutAtMs: number | undefined;
}
