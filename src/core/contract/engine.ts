/** The contract between the locks (`lock/`) and an engine, which keeps the queues. Small on purpose. */
import type { Clock, Instant } from "../../runtime/clock.ts";
import type { ClosedError, LossReason } from "../../runtime/errors.ts";
import type { Finding } from "../diagnostics/finding.ts";
import type { Client } from "./client.ts";
import type { Markers } from "./markers.ts";
import type { LockMode } from "./queue.ts";

/** What an engine promises, in code. Tests, documentation and `ConfigError`s go by these. */
export interface Traits {
  /** The engine's name: "memory", "sqlite", "redis" … */
  readonly engine: string;
  /** First in, first out, without barging. */
  readonly fair: boolean;
  /** Offers shared mode. */
  readonly shared: boolean;
  /** Offers limits: semaphores. */
  readonly limits: boolean;
  /** Offers `steal`. */
  readonly steal: boolean;
  /** Offers `minHoldMs`. */
  readonly minHold: boolean;
  /** A held lock can be handed over to another process. */
  readonly handOver: boolean;
  /** A lease of its own per request, or the lease of the session with the server (`ttlMs` then sets nothing). */
  readonly lease: "lease" | "session";
  /** How waiters learn that they are granted: told by the engine, or by asking again at growing intervals. */
  readonly wakeups: "push" | "recheck";
  /** @deprecated Use `wakeups`. */
  readonly bells?: "push" | "recheck";
  /** Which processes may share one lock. */
  readonly scope: "process" | "machine" | "network";
  /** A held lock survives a restart of the server (with its data). */
  readonly survivesRestart: boolean;
  /** A held lock survives the loss of the server that granted it, as far as the engine's settings say. */
  readonly survivesFailover: boolean;
  /** Exclusion survives a jump of the judging clock. */
  readonly survivesClockJump: boolean;
}

/** What stands in the way of a request, as far as the engine has learned it by the way: for the message of a time-out. */
export interface Obstacle {
  /** Who holds the lock, one of them if they are several. */
  holder?: Client | undefined;
  /** Why nobody is granted anything now. */
  reason?: string | undefined;
  /** The store has been unavailable for a while, so a wait that ends now fails with `EngineUnavailableError`. */
  isOutage?: boolean | undefined;
}

/** One wish for one name, checked by the caller. */
export interface RequestSpec {
  readonly name: string;
  readonly mode: LockMode;
  /** Shared requests: how many may be held at once; `Infinity` for readers. Exclusive ones: 1. */
  readonly limit: number;
  readonly ttlMs: number;
  readonly graceMs: number;
  readonly minHoldMs: number;
  /** False: `request` resolves to null when the lock is not free, and leaves nothing behind. */
  readonly wait: boolean;
  /**
   * Once the store has told the request to wait, it outlasts an outage of this length, counted from the first failure, and
   * queues again if necessary. `Infinity` if the signal bounds the wait. Default: 0.
   */
  readonly outageMs?: number | undefined;
  /** End all holders and go to the front. */
  readonly steal: boolean;
  readonly client: Client;
  /** Made by a callback that holds a lock: `withdraw` spares it, so that the callback can finish. Default: false. */
  readonly isInner?: boolean | undefined;
  /** The engine notes here what stands in the way while the request waits. Absent where nobody will ask. */
  readonly obstacle?: Obstacle | undefined;
  /** For engines that renew by themselves: they stop so long after the grant. Default: never. */
  readonly maxHoldMs?: number | undefined;
  /** Published with the request: whoever may `inspect` the name reads it. At most `LONGEST_VALUE_BYTES`. Default: none. */
  readonly value?: string | undefined;
}

/**
 * The life of a grant as its holder may rely on it: `ttlMs` from the instant before the last acknowledged command
 * was sent. `remainingMs` in lease.ts turns it into a deadline.
 */
export interface Lease {
  readonly from: Instant;
  readonly ttlMs: number;
}

/** A held request, as the engine hands it over. */
export interface Grant {
  /** Fencing token; grows with every grant of the name. */
  readonly token: bigint;
  /** The lease as last confirmed. May call the listener of `onLoss`. */
  lease(): Lease;
  /**
   * Makes the lease full again. Resolves when confirmed; rejects with `EngineUnavailableError` when it could not be
   * (it may be tried again), or with `LockLostError` when the lock is lost (`onLoss` is told as well). With `ttlMs` this and all
   * later renewals set a lease of that length; never asked of session engines.
   */
  renew(ttlMs?: number): Promise<void>;
  /**
   * Leaves the queue; `minHoldMs` is kept. Resolves when the engine has confirmed it, the lease has run out or the engine
   * is closed, whichever is first. Never rejects, may be called again.
   */
  release(): Promise<void>;
  /** Like release, for a grant that never reached its caller: `minHoldMs` does not apply. */
  discard(): Promise<void>;
  /**
   * Where `traits.handOver`: ends the grant, but keeps the lock taken for `ttlMs`, for whoever takes it over. One attempt: when it
   * fails, the lock is given back. Throws `ConfigError` at once for a time that the engine cannot keep. Rejects with `EngineUnavailableError`, or with `LockLostError` when the lock was lost before.
   */
  handOver?(ttlMs: number): Promise<void>;
  /** For an engine that renews automatically: it must not renew after `atMs` on the monotonic clock. */
  stopRenewingAt?(atMs: number): void;
  /** Calls `listener` when the engine says that the lock is lost. At most once; not after `release`. */
  onLoss(listener: (reason: LossReason) => void): void;
}

/** A request as others see it. */
export interface QueueEntry {
  readonly mode: LockMode;
  readonly limit: number;
  /** The token once held, null while pending. */
  readonly token: bigint | null;
  readonly client: Client;
  /** Wall clock of the engine, ms since 1970: when it was granted, or queued while pending. */
  readonly sinceMs: number;
  /** What is left of its lease, on the engine's clock; null on session engines. */
  readonly remainingMs: number | null;
  /**
   * Its holder has released it, was evicted or has crashed, and the name stays taken for `remainingMs` (`minHoldMs`).
   * Default: false.
   */
  readonly isReleased?: boolean | undefined;
  /** The `value` of its request; absent when it published none. */
  readonly value?: string | undefined;
}

/** The queue of a name, in order: held ones first. A released hold that `minHoldMs` still keeps is listed as held. */
export type Queue = readonly QueueEntry[];

export interface OpenOptions {
  /**
   * The engine may end while those who hold its locks live on, because it runs in a thread of its own. Its end then proves nothing: a
   * lock is free when its lease is over, not before. Default: false.
   */
  readonly holdersLiveOn?: boolean | undefined;
}

export interface Engine {
  readonly traits: Traits;
  /** Read by the locks on top, so that both live in the same time. */
  readonly clock: Clock;
  /**
   * Renews what is held until it is released or lost, so that nobody else needs to. Default: false; `traits.lease: "session"` says the
   * same for engines whose session renews.
   */
  readonly renewsItself?: boolean | undefined;
  /** The longest `ttlMs` that the engine accepts, if it has a limit of its own. */
  readonly maxTtlMs?: number | undefined;
  /** Rejects when the server cannot be reached or its settings are wrong. Called once, before all else. */
  open(options?: OpenOptions): Promise<void>;
  /** Optional, called before a lazy `open`: makes `traits` and the optional members available without contacting the store. */
  prepare?(): Promise<void>;
  /**
   * Waits in the engine until granted. Resolves to null when busy and not to wait. Rejects with the signal's reason
   * when it aborts first; nothing then stays behind.
   */
  request(spec: RequestSpec, signal?: AbortSignal): Promise<Grant | null>;
  /**
   * Where `traits.handOver`: takes over the lock that was handed over by the holder of `token`; the new token is higher. Resolves to
   * null when somebody else has taken it over, or its time has run out.
   */
  takeOver?(spec: RequestSpec, token: bigint): Promise<Grant | null>;
  inspect(name: string): Promise<Queue>;
  /** Optional: the queues of up to 500 names, in order. Without it, `inspect` is called concurrently for each name. */
  inspectMany?: ((names: readonly string[]) => Promise<readonly Queue[]>) | undefined;
  /** Optional: storage for the records of scheduled jobs. Without it, a record is a minimum hold (`traits.minHold`). */
  readonly markers?: Markers | undefined;
  /** The names that have a queue, in no order; `prefix` filters. */
  names(prefix?: string): AsyncIterable<string>;
  /**
   * Optional: calls `changed` when the held part of the queue of `name` may have changed; a hint, may come too often,
   * may be lost. Must be cheap while nobody watches. Returns what ends it. An engine without it is asked now and then.
   */
  watch?: ((name: string, changed: () => void) => () => void) | undefined;
  /**
   * Ends the request that holds `name` with `token`. False when there is none. With `graceMs` the name stays taken for so
   * long, or until the evicted holder has released it, which gives the holder time to stop. Engines without `traits.minHold`
   * grant the next request at once.
   */
  evict(name: string, token: bigint, graceMs?: number): Promise<boolean>;
  /** Withdraws all pending requests but inner ones: they reject with `reason` at once. What is held stays held. */
  withdraw(reason: ClosedError): void;
  /**
   * Withdraws what is pending (it rejects with `ClosedError`), gives the releases under way a moment to be confirmed, and
   * closes the connection to the server. Releases nothing that is still held. May be called again.
   */
  close(): Promise<void>;
  /**
   * Optional, called instead of `open`: connects as `open` does, looks at the server and its settings, and leaves. Changes nothing
   * there. What is wrong is a finding; rejects only for a defect of its own.
   */
  diagnose?: (() => Promise<readonly Finding[]>) | undefined;
}

export type { Client, LockMode };
