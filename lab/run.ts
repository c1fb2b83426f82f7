/**
 * The result of a simulated scenario, and the only input of the page, the pictures and the tests. README.md explains
 * each field.
 */
import type { HistoryEvent } from "../engine-kit/history/index.ts";

/** A command, or a wake-up from a server. All times are ms from the start of the run. */
export interface Message {
  readonly from: string;
  readonly to: string;
  readonly text: string;
  readonly sentMs: number;
}

/** The holder according to one server, from this time on. */
export interface ServerState {
  readonly atMs: number;
  readonly server: string;
  readonly holder: string | null;
  /** When the lease expires unless it is renewed. Null if it never expires or the lock is free. */
  readonly endsMs: number | null;
}

/** An access to the protected counter, which every client reads and writes back incremented. */
export interface DataChange {
  readonly atMs: number;
  readonly by: string;
  readonly kind: "read" | "write";
  readonly value: number;
  readonly token: string | null;
  /** False if the counter rejected a stale token. */
  readonly accepted: boolean;
}

/** An injected fault. Both locks receive the same faults. */
export type Fault =
  /** A client's process is paused, as in a long garbage collection. */
  | { readonly kind: "pause"; readonly client: string; readonly atMs: number; readonly forMs: number }
  /** A client is partitioned from a server. */
  | {
      readonly kind: "cut";
      readonly client: string;
      readonly server: string;
      readonly atMs: number;
      readonly forMs: number;
    }
  /** A client's process crashes. */
  | { readonly kind: "crash"; readonly client: string; readonly atMs: number }
  /** A server restarts without its data. */
  | { readonly kind: "restart"; readonly server: string; readonly atMs: number }
  /** A server is frozen, and its commands are delayed. */
  | { readonly kind: "freeze"; readonly server: string; readonly atMs: number; readonly forMs: number }
  /** The wall clock of a server jumps forward. */
  | { readonly kind: "clock"; readonly server: string; readonly atMs: number; readonly byMs: number }
  /** The master fails, and its replica is promoted with the data that it has received. */
  | { readonly kind: "failover"; readonly server: string; readonly atMs: number };

/** A violated guarantee or limit. */
export interface Violation {
  /**
   * S1: two clients hold the lock at once. L1: the lock is free but is not granted to a waiter. L5: a client waits
   * forever. "load": waiters send too many commands. "herd": a release wakes too many clients.
   */
  readonly promise: string;
  readonly text: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/** Measured in every run. If the scenario sets a limit for one of them, exceeding it is a violation. */
export interface Measures {
  /** The longest time for which the lock was free while a client waited for it. */
  readonly freeMs: number;
  /** The number of commands that waiting clients sent. */
  readonly commands: number;
  /** How often a waiting client polls. */
  readonly pollsPerSecond: number;
  /** The maximum number of clients woken by one release. */
  readonly woken: number;
}

export interface Run {
  readonly lock: "naive" | "holdfast";
  readonly faults: readonly Fault[];
  readonly endMs: number;
  /** The number of completed increments and the counter's final value. A lower value means that updates were lost. */
  readonly additions: number;
  readonly value: number;
  readonly violations: readonly Violation[];
  readonly measures: Measures;
  readonly history: readonly HistoryEvent[];
  readonly messages: readonly Message[];
  readonly servers: readonly ServerState[];
  readonly data: readonly DataChange[];
}
