/** What the SQL pool records about its commands, connections and batches. */
import type { Backoff } from "../../runtime/backoff.ts";
import type { AwaitedReply } from "../../runtime/timeouts.ts";
import type { Queued } from "./command-queue.ts";
import type { SendOptions } from "./pool-options.ts";

/** The pool's own command, which probes the blocked names. */
export const REPROBE: unknown = Symbol();

export interface Call<Connection, Command, Result> extends Queued {
  readonly command: Command;
  readonly options: SendOptions<Connection>;
  readonly queuedAtMs: number;
  readonly resolve: (result: Result) => void;
  readonly reject: (error: Error) => void;
  wasResent: boolean;
  /** A probe found its row unlocked. If it is blocked nevertheless, further probes cannot tell when that ends. */
  passedProbe?: boolean;
  /** Set by the first conflict. From then on the call shares a batch only with calls of its own name. */
  retry: { readonly untilMs: number; readonly backoff: Backoff; isBlocked?: boolean } | undefined;
}

export interface Slot<Connection> {
  readonly connection: Connection;
  heardAtMs: number;
  isBusy: boolean;
  /** When its latest batch was sent. */
  sentAtMs: number;
  /**
   * Probably dead. It is destroyed once a replacement has connected, because the server may accept no new connection.
   */
  isSuspect: boolean;
  /** It is closed when its current batch ends. */
  isRetired?: boolean;
}

/** A batch in flight. */
export interface Flight<Connection, Command, Result> {
  readonly slot: Slot<Connection>;
  calls: readonly Call<Connection, Command, Result>[];
  /** Whether it is expected to wait for a locked row. */
  readonly isBlocked: boolean;
  readonly sentAtMs: number;
  readonly timers: AwaitedReply[];
  isPinging: boolean;
}

type AnyCall = Call<unknown, unknown, never>;

export function needsProbe({ options, passedProbe }: AnyCall): boolean {
  return options.name !== undefined && options.isReadOnly !== true && passedProbe !== true;
}

export function isGathering({ options, retry, wasResent }: Pick<AnyCall, "options" | "retry" | "wasResent">): boolean {
  return options.gathers === true && retry === undefined && !wasResent;
}

export function mayResend(flight: { readonly isPinging: boolean }, call: AnyCall): boolean {
  return !call.wasResent && (flight.isPinging || call.options.isIdempotent !== false);
}
