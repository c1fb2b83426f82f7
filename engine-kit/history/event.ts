/** History events, stored as JSON Lines in one file per process. An operation without a completion event has an unknown outcome. */
import type { LockMode } from "../../src/index.ts";

/** The time, in milliseconds on the machine's monotonic clock, and the recording process. */
interface Told {
  readonly atMs: number;
  readonly process: string;
}

/** Recorded before the request is sent. `id` is unique within the history. */
export interface Requested extends Told {
  readonly kind: "requested";
  readonly id: string;
  readonly name: string;
  readonly mode: LockMode;
  /** The maximum number of shared holders, or null for no limit. */
  readonly limit: number | null;
}

/** The request was observed in the engine's queue, so later requests must queue behind it. */
export interface Queued extends Told {
  readonly kind: "queued";
  readonly id: string;
}

export interface Granted extends Told {
  readonly kind: "granted";
  readonly id: string;
  /** A decimal number, or null for a lock without tokens. */
  readonly token: string | null;
  /** The holder's deadline, or null if it has none. */
  readonly untilMs: number | null;
}

/** The holder checked the lock and relies on it until `untilMs`. */
export interface Held extends Told {
  readonly kind: "held";
  readonly id: string;
  readonly untilMs: number;
}

/** The holder learned that it lost the lock. */
export interface Lost extends Told {
  readonly kind: "lost";
  readonly id: string;
  readonly why: string;
}

/** Recorded before the release is sent. The holder no longer relies on the lock. */
export interface Releasing extends Told {
  readonly kind: "releasing";
  readonly id: string;
}

export interface Released extends Told {
  readonly kind: "released";
  readonly id: string;
}

/** The request ended without a grant: busy, timed out, aborted or failed. */
export interface Refused extends Told {
  readonly kind: "refused";
  readonly id: string;
  readonly why: string;
}

/** Before a fenced write under the grant of `id`. `write` is unique in the history. */
export interface Writing extends Told {
  readonly kind: "writing";
  readonly id: string;
  readonly write: string;
  readonly resource: string;
}

/** The fence's response to a write. */
export interface Written extends Told {
  readonly kind: "written";
  readonly write: string;
  readonly accepted: boolean;
}

/** A write that took effect, in the order that the resource recorded. */
export interface Applied extends Told {
  readonly kind: "applied";
  readonly resource: string;
  readonly write: string;
}

/** Recorded before a process is killed. Its holds and requests end here. */
export interface Killed extends Told {
  readonly kind: "killed";
  readonly victim: string;
}

/** A process is paused, or its event loop is blocked. */
export interface Stopped extends Told {
  readonly kind: "stopped";
  readonly victim: string;
}

export interface Resumed extends Told {
  readonly kind: "resumed";
  readonly victim: string;
}

/** A fault affects the engine or network until the matching `calmed`. Liveness is not checked in between. */
export interface Disturbed extends Told {
  readonly kind: "disturbed";
  readonly fault: string;
  readonly what: string;
  /** The fault violates an assumption that mutual exclusion depends on. */
  readonly breaksExclusion: boolean;
}

export interface Calmed extends Told {
  readonly kind: "calmed";
  readonly fault: string;
}

/** The end of the history. Unsettled requests are still pending at this time. */
export interface Ended extends Told {
  readonly kind: "ended";
}

export type HistoryEvent =
  | Requested
  | Queued
  | Granted
  | Held
  | Lost
  | Releasing
  | Released
  | Refused
  | Writing
  | Written
  | Applied
  | Killed
  | Stopped
  | Resumed
  | Disturbed
  | Calmed
  | Ended;

/** An event as its process reports it; the time and the process are added. */
export type Untold<E> = E extends HistoryEvent ? Omit<E, keyof Told> : never;
