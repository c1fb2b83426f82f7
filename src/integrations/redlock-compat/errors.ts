/** The errors of `redlock` 4 and 5. Programs match their names and messages, so both are part of the interface. */
import type { HoldfastError } from "../../index.ts";
import type { Client } from "./input.ts";

/** The outcome of one attempt on all clients. */
export interface ExecutionStats {
  readonly membershipSize: number;
  readonly quorumSize: number;
  readonly votesFor: Set<Client>;
  readonly votesAgainst: Map<Client, Error>;
}

/** The attempts that an operation took. */
export interface ExecutionResult {
  attempts: readonly Promise<ExecutionStats>[];
}

/** The outcome of one attempt on one client. */
export type ClientExecutionResult =
  | { client: Client; vote: "for"; value: number }
  | { client: Client; vote: "against"; error: Error };

/** Another lock holds one of the resources. */
export class ResourceLockedError extends Error {
  override readonly name = "ResourceLockedError";
}

/** A lock could not be acquired, extended or released. `cause` is a `ResourceLockedError` if the resource was busy. */
export class ExecutionError extends Error {
  /** At run time, the methods of version 4 (`lock`, `unlock`) report "LockError". */
  override readonly name = "ExecutionError";
  readonly attempts: readonly Promise<ExecutionStats>[];

  constructor(message?: string, attempts: ExecutionResult["attempts"] | ErrorOptions = [], options?: ErrorOptions) {
    super(message, "length" in attempts ? options : attempts);
    this.attempts = "length" in attempts ? attempts : [];
  }
}

/** The error of version 4. `cause` is a `ResourceLockedError` if the resource was busy. */
export class LockError extends Error {
  override readonly name = "LockError";
  attempts!: number;

  constructor(message?: string, attempts?: number, options?: ErrorOptions) {
    super(message || "Failed to lock the resource.", options);
    if (attempts !== undefined) this.attempts = attempts;
  }
}

export function noQuorum(attempts: ExecutionResult["attempts"], cause: unknown): ExecutionError {
  const message = withPause("The operation was unable to achieve a quorum during its retry window.", cause);
  return new ExecutionError(message, attempts, { cause });
}

export function resourceLocked(applied: number, requested: number, options?: ErrorOptions): ResourceLockedError {
  return new ResourceLockedError(
    `The operation was applied to: ${applied} of the ${requested} requested resources.`,
    options,
  );
}

export function attemptsExceeded(retryCount: number, resources: unknown, cause: unknown): string {
  return withPause(`Exceeded ${retryCount} attempts to lock the resource "${String(resources)}".`, cause);
}

/**
 * Whether the engine grants no locks after a restart or failover. The Redlock engine and the errors of timeouts report
 * that only in their messages.
 */
export function isPause(error: unknown): error is HoldfastError {
  const { code, message = "" } = (error ?? {}) as Partial<HoldfastError>;
  return code === "ENGINE_UNAVAILABLE" && message.includes("may have lost locks");
}

/** `redlock` has one message for every failure, which programs and operators read as a busy resource. */
function withPause(message: string, cause: unknown): string {
  return isPause(cause) ? `${message} Locking is paused for all resources: ${cause.message}` : message;
}
