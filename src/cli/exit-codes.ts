/** The CLI's exit codes and the errors that carry them. */
import type { ErrorCode } from "../runtime/errors.ts";

export const EXIT = {
  ok: 0,
  /**
   * `evict` found no such holder; `doctor` or `jobs --check` found a problem; a job's period has failed before; or an unexpected
   * error occurred.
   */
  failure: 1,
  usage: 64,
  unreachable: 69,
  lost: 70,
  busy: 75,
  config: 78,
  maxHold: 124,
  cannotExecute: 126,
  notFound: 127,
  /** The signal number is added to this code. */
  signal: 128,
} as const;

/** Ends the program with `exitCode`, after `holdfast: message` on standard error. */
export class Failure extends Error {
  override readonly name: string = "Failure";
  readonly exitCode: number;

  constructor(exitCode: number, message: string, options?: ErrorOptions) {
    super(message, options);
    this.exitCode = exitCode;
  }
}

/** Exits without printing a message. */
export class QuietExit extends Failure {
  override readonly name: string = "QuietExit";

  constructor(exitCode: number) {
    super(exitCode, "");
  }
}

const CODES: Record<ErrorCode, number> = {
  LOCK_TIMEOUT: EXIT.busy,
  DEADLOCK: EXIT.failure,
  LOCK_LOST: EXIT.lost,
  STALE_TOKEN: EXIT.lost,
  STALE_SNAPSHOT: EXIT.failure,
  MISSED_TICK: EXIT.failure,
  ENGINE_UNAVAILABLE: EXIT.unreachable,
  CONFIG: EXIT.config,
  CLOSED: EXIT.config,
  NOT_SUPPORTED: EXIT.usage,
};

/** The exit code for a CLI or library error. Any other error is a bug. */
export function exitCodeOf(error: unknown): number {
  if (error instanceof Failure) return error.exitCode;
  const code = error instanceof Error && "code" in error ? String(error.code) : "";
  return (CODES as Partial<Record<string, number>>)[code] ?? EXIT.failure;
}
