/** Structured cloning drops an error's class, so errors cross threads as plain fields. */
import {
  ClosedError,
  ConfigError,
  EngineUnavailableError,
  type HoldfastError,
  LockLostError,
  type LossReason,
  NotSupportedError,
} from "../runtime/errors.ts";
import { markTemporary, type TemporaryCondition, temporaryConditionOf } from "../runtime/temporary-condition.ts";

export interface PlainError {
  readonly code: string;
  readonly message: string;
  readonly cause: string | undefined;
  readonly condition: TemporaryCondition | undefined;
  /** Present for a `LockLostError`. */
  readonly lost: { readonly name: string; readonly reason: LossReason } | undefined;
}

export function toPlain(error: unknown): PlainError {
  const { message, cause } = error instanceof Error ? error : new Error(String(error));
  // The user's module may load another copy of the library, so errors are identified by their fields.
  const { code, lockName, reason } = error as Partial<LockLostError>;
  return {
    code: String(code),
    message,
    cause: cause instanceof Error ? String(cause) : undefined,
    condition: temporaryConditionOf(error),
    lost: lockName === undefined || reason === undefined ? undefined : { name: lockName, reason },
  };
}

export function fromPlain({ code, message, cause, condition, lost }: PlainError): HoldfastError {
  const options = cause === undefined ? {} : { cause: new Error(cause) };
  if (lost !== undefined) return Object.assign(new LockLostError(lost.name, lost.reason, options), { message });
  if (code === "CONFIG") return markTemporary(new ConfigError(message, options), condition);
  if (code === "CLOSED") return new ClosedError(message);
  if (code === "NOT_SUPPORTED") return new NotSupportedError(message);
  return markTemporary(new EngineUnavailableError(message, options), condition);
}
