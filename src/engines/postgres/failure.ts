/** What an error of PostgreSQL means for the command that it ended, by its SQLSTATE. Messages may be translated. */
import { isNativeError } from "node:util/types";
import { ConfigError, EngineUnavailableError, HoldfastError } from "../../runtime/errors.ts";

/**
 * - `again`: undone by the server, because of other transactions or a time limit; may be sent again on the same connection.
 * - `schema`: tables or procedures are missing: another server, or a database that was made anew.
 * - `refused`: trying again does not help before somebody has changed something.
 * - `broken`: whether it happened is unknown, or the connection is of no use any more.
 */
export type Failure = "again" | "schema" | "refused" | "broken";

export function failureOf(error: unknown): Failure {
  const state = sqlState(error);
  if (state === undefined) return error instanceof ConfigError ? "refused" : "broken";
  if (/^(40001|40P01|55P03|57014)$/.test(state)) return "again";
  if (/^(3F000|42883|42P01)$/.test(state)) return "schema";
  // Logins, missing databases, missing rights.
  if (/^(28|3D000|42501)/.test(state)) return "refused";
  return "broken";
}

export function sqlState(error: unknown): string | undefined {
  const code = typeof error === "object" && error !== null && "code" in error ? error.code : undefined;
  return typeof code === "string" && /^[0-9A-Z]{5}$/.test(code) ? code : undefined;
}

/** The error that callers get. */
export function asHoldfastError(error: unknown): HoldfastError {
  if (error instanceof HoldfastError) return error;
  const message = isNativeError(error) && error.message !== "" ? error.message : (sqlState(error) ?? "no reason given");
  if (sqlState(error) === "42501") {
    const advice = "`holdfast sql postgres` prints the least privileges";
    return new ConfigError(`PostgreSQL refused: ${message}; ${advice}`, { cause: error });
  }
  if (failureOf(error) === "refused") return new ConfigError(`PostgreSQL refused: ${message}`, { cause: error });
  if (sqlState(error) === "25006") {
    return new EngineUnavailableError("this PostgreSQL server only reads now (a failover?)", { cause: error });
  }
  return new EngineUnavailableError(`PostgreSQL failed: ${message}`, { cause: error });
}
