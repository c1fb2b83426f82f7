/**
 * Server conditions that are either a mistake or a step of maintenance. They keep the code `CONFIG`, so that a plain
 * `connect` fails at once. Engines mark them, and callers that were told to wait retry them.
 */
import { ConfigError } from "./errors.ts";

/** `read-only`: a replica, or a primary during a switchover. `credentials`: the server rejected the login. */
export type TemporaryCondition = "read-only" | "credentials";

/** A process can contain several copies of the library. */
const CONDITION = Symbol.for("holdfast.temporaryCondition");

/** Creates a `ConfigError` for which `temporaryConditionOf` returns `condition`. */
export function temporaryError(condition: TemporaryCondition, message: string, options?: ErrorOptions): ConfigError {
  return Object.defineProperty(new ConfigError(message, options), CONDITION, { value: condition });
}

/** Returns undefined for any error that `temporaryError` did not create. */
export function temporaryConditionOf(error: unknown): TemporaryCondition | undefined {
  return (error as { readonly [CONDITION]?: TemporaryCondition } | null | undefined)?.[CONDITION];
}
