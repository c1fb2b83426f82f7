/** Describes an engine under test: how to connect, what it guarantees, and which faults the kit can inject. */
import type { Clock } from "../src/runtime/clock.ts";
import type { Traits } from "../src/core/contract/engine.ts";
import type { LeaseOptions, LockManager } from "../src/index.ts";

/** Fault injection. A case that needs a missing hook is skipped. While a fault affects the whole engine, no other case runs. */
export interface FaultHooks {
  /**
   * Connects with time and timers from `clock`. With `traits.scope: "process"`, replies and wake-ups must not be delivered while a
   * `PausableClock` is paused; `FaultyStore` does that.
   */
  connectWithClock(clock: Clock, defaults?: LeaseOptions): Promise<LockManager>;
  /** Tries to connect to an address where no server listens. */
  connectNowhere(): Promise<LockManager>;
  /** For session engines: expires the session of `locks` on the server. */
  loseSession(locks: LockManager): Promise<void>;
  /** Makes the engine stop responding while its connections stay open, for example with SIGSTOP. */
  freezeServer(): Promise<void>;
  /** Undoes `freezeServer`. Commands sent in the meantime may still take effect. */
  thawServer(): Promise<void>;
  /** Resets all open connections. New connections succeed immediately. */
  cutConnections(): Promise<void>;
  /** Kills the server and restarts it with its data. Used only with `traits.survivesRestart`. */
  restartServer(): Promise<void>;
  /** Kills the server. The returned function restarts it with its data. */
  killServer(): Promise<Restore>;
  /** Drops wake-ups until the returned function is called. */
  dropWakeups(): Promise<Restore>;
  /** Lets commands take effect but drops their replies, until the returned function is called. */
  loseReplies(): Promise<Restore>;
  /** Returns the number of commands that the engine has received from all clients. */
  countCommands(): Promise<number>;
}

export type Restore = () => Promise<void>;
export type HookName = keyof FaultHooks;

const HOOK_LIST: Record<HookName, true> = {
  connectWithClock: true,
  connectNowhere: true,
  loseSession: true,
  freezeServer: true,
  thawServer: true,
  cutConnections: true,
  restartServer: true,
  killServer: true,
  dropWakeups: true,
  loseReplies: true,
  countCommands: true,
};
export const HOOKS: readonly HookName[] = Object.keys(HOOK_LIST) as HookName[];

export interface Subject {
  /** Shown in test titles. */
  readonly name: string;
  /** The expected traits. The kit checks that connections report the same. */
  readonly traits: Traits;
  /** Called once before the first case, for example to start servers. */
  start?(): Promise<void>;
  /** Called once after the last case, even if `start` failed. */
  stop?(): Promise<void>;
  /** Opens a new connection to the same locks. A session engine should derive its session timeout from `defaults.ttlMs`. */
  connect(defaults?: LeaseOptions): Promise<LockManager>;
  /**
   * The URL that child processes connect to; without it, multi-process cases are skipped. It must reach the same locks as `connect`,
   * unless `traits.scope` is "process". `defaults` is as for `connect`.
   */
  url?(defaults?: LeaseOptions): string;
  /** The file URL of a module that registers the scheme of `url`. Every process loads it. It must not use top-level await. */
  readonly preload?: URL | string;
  /**
   * Like `connect`, with `roundTripMs` of extra latency. By default, an engine with `traits.scope: "network"` is reached through a
   * delaying TCP proxy for each `host:port` in `url`.
   */
  connectWithLatency?(roundTripMs: number, defaults?: LeaseOptions): Promise<LockManager>;
  /**
   * Makes one request to the server without Holdfast, preferably a durable write to an unrelated key. A case that misses
   * a deadline is repeated only if this request or the machine stalled. Calls can overlap.
   */
  probe?(): Promise<unknown>;
  /** For a record backend: deletes the record of `key` from the store, as its cleanup would. */
  deleteRecord?(key: string): Promise<unknown>;
  readonly hooks?: Partial<FaultHooks>;
  /** The reason why a hook is missing, shown with the skipped cases. */
  readonly whyNot?: Partial<Record<HookName, string>>;
  /** The lease for cases that wait for expiry, in milliseconds. Other cases use 30,000. Default: 1,000. */
  readonly ttlMs?: number;
  /** How long a crashed holder's lock may outlast its lease, in milliseconds, for example because of server ticks. Default: 0. */
  readonly roundingMs?: number;
  /** Whether a confirmed release survives `restartServer`. Otherwise the lock may return for the rest of its lease. Default: false. */
  readonly durableReleases?: boolean;
  /** Whether the store never grants a waiter whose process has exited. Enables the cases for that. Default: false. */
  readonly dropsDisconnectedWaiters?: boolean;
  /** How long an operation may take before it counts as hung, in milliseconds. Default: 20,000. */
  readonly patienceMs?: number;
}
