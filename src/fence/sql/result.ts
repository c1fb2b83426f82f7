/** Reads a fence's row from the result of a driver or ORM. */
import { ConfigError } from "../../runtime/errors.ts";
import type { Mark } from "../mark.ts";

/** Returns undefined unless the result is exactly one well-formed row. */
export function readMark(result: unknown): Mark | undefined {
  const columns = readColumns(result);
  const epoch = integer(columns?.get("epoch") ?? columns?.get("0"));
  const token = integer(columns?.get("token") ?? columns?.get("1"));
  return epoch === undefined || token === undefined ? undefined : { epoch: Number(epoch), token };
}

/** Reads a result whose only column is `id`. */
export function readId(result: unknown): bigint | undefined {
  const columns = readColumns(result);
  return integer(columns?.get("id") ?? columns?.get("0"));
}

/** Accepts `rows`, `{ rows }` and `[rows, metadata]`. Returns undefined unless the result has exactly one row. */
function readColumns(result: unknown): Map<string, unknown> | undefined {
  const outer: unknown = Array.isArray(result) ? result : (result as { rows?: unknown } | null | undefined)?.rows;
  if (!Array.isArray(outer)) return undefined;
  const rows: unknown[] = outer.length === 2 && Array.isArray(outer[0]) ? outer[0] : outer;
  const [row] = rows;
  if (rows.length !== 1 || typeof row !== "object" || row === null) return undefined;
  // Drivers can be configured to return rows as arrays, or to change the case of column names.
  return new Map(Object.entries(row).map(([name, value]) => [name.toLowerCase(), value as unknown]));
}

function integer(value: unknown): bigint | undefined {
  const isExact =
    typeof value === "string" || typeof value === "bigint" || Buffer.isBuffer(value) || Number.isSafeInteger(value);
  return isExact && /^\d{1,19}$/.test(String(value)) ? BigInt(String(value)) : undefined;
}

export function unreadableRowError(): ConfigError {
  return new ConfigError(
    "the fence could not read back its row. Either the transaction has ended, as after a deadlock, or query does not run the statement in it and return rows, { rows } or [rows, metadata].",
  );
}
