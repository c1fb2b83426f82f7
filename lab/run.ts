/** What a played problem consists of: the page, the pictures and the tests read nothing else. README.md explains each field. */
import type { HistoryEvent } from "../engine-kit/history/index.ts";

/** A command, or a wake-up from a server. All times are ms from the start of the run. */
export interface Message {
  readonly from: string;
  readonly to: string;
  readonly text: string;
  readonly sentMs: number;
}

/** Who has the lock in the memory of one server, from then on. */
export interface ServerState {
  readonly atMs: number;
  readonly server: string;
  readonly holder: string | null;
  /** When the lease ends if nobody renews it; null: it has no end, or nobody holds the lock. */
  readonly endsMs: number | null;
}

/** What the lock protects: a counter that everybody reads and writes back, one higher. */
export interface DataChange {
  readonly atMs: number;
  readonly by: string;
  readonly kind: "read" | "write";
  readonly value: number;
  readonly token: string | null;
  /** False: the counter refused a token that is older than one it has seen. */
  readonly accepted: boolean;
}

/** What goes wrong from outside. The same for both locks. */
export type Fault =
  /** The process of a client stands still, as in a long garbage collection. */
  | { readonly kind: "pause"; readonly client: string; readonly atMs: number; readonly forMs: number }
  /** No message passes between a client and a server. */
  | {
      readonly kind: "cut";
      readonly client: string;
      readonly server: string;
      readonly atMs: number;
      readonly forMs: number;
    }
  /** The process of a client ends without a word. */
  | { readonly kind: "crash"; readonly client: string; readonly atMs: number }
  /** A server restarts and has forgotten everything. */
  | { readonly kind: "restart"; readonly server: string; readonly atMs: number }
  /** A server does nothing for a while; commands wait there. */
  | { readonly kind: "freeze"; readonly server: string; readonly atMs: number; readonly forMs: number }
  /** The wall clock of a server jumps forward. */
  | { readonly kind: "clock"; readonly server: string; readonly atMs: number; readonly byMs: number }
  /** The master is gone, and its replica takes over with what it has received by then. */
  | { readonly kind: "failover"; readonly server: string; readonly atMs: number };

/** Something that must not be. */
export interface Violation {
  /**
   * S1: two hold the lock at once. L1: the lock is free, and a waiting client does not get it. L5: a client waits for ever.
   * "load": waiting costs too many commands. "herd": a release wakes too many.
   */
  readonly promise: string;
  readonly text: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/** Counted in every run; a scenario whose problem is one of them sets a limit, and more is a violation. */
export interface Measures {
  /** The longest time for which the lock was free while somebody waited for it. */
  readonly freeMs: number;
  /** What clients sent while they waited. */
  readonly commands: number;
  /** The same for one client and second. */
  readonly commandsPerSecond: number;
  /** The most clients that were woken by one release. */
  readonly woken: number;
}

export interface Run {
  readonly lock: "naive" | "holdfast";
  readonly faults: readonly Fault[];
  readonly endMs: number;
  /** How many clients have added one, and what the counter says: a smaller number means that additions were lost. */
  readonly additions: number;
  readonly value: number;
  readonly violations: readonly Violation[];
  readonly measures: Measures;
  readonly history: readonly HistoryEvent[];
  readonly messages: readonly Message[];
  readonly servers: readonly ServerState[];
  readonly data: readonly DataChange[];
}
