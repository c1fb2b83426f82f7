/** The errors of `redlock` 4 and 5. Programs match their names and messages, so both are part of the interface. */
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
  return new ExecutionError("The operation was unable to achieve a quorum during its retry window.", attempts, {
    cause,
  });
}

export function resourceLocked(applied: number, requested: number, options?: ErrorOptions): ResourceLockedError {
  return new ResourceLockedError(
    `The operation was applied to: ${applied} of the ${requested} requested resources.`,
    options,
  );
}

export function attemptsExceeded(retryCount: number, resources: unknown): string {
  return `Exceeded ${retryCount} attempts to lock the resource "${String(resources)}".`;
}
