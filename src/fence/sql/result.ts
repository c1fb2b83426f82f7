/** Reads a fence's row from the result of a driver or ORM. */
import { ConfigError } from "../../runtime/errors.ts";
import type { Mark } from "../mark/mark.ts";

/** Returns undefined unless the result is exactly one well-formed row. */
export function readMark(result: unknown): Mark | undefined {
  const epoch = integer(readColumn(result, "epoch", 0));
  const token = integer(readColumn(result, "token", 1));
  return epoch === undefined || token === undefined ? undefined : { epoch: Number(epoch), token };
}

/** Reads the column `id`, which has the position `index`. */
export function readId(result: unknown, index = 0): bigint | undefined {
  return integer(readColumn(result, "id", index));
}

/** Like `readId`, for a string. */
export function readText(result: unknown): string | undefined {
  const value = readColumn(result, "id", 0);
  return typeof value === "string" || Buffer.isBuffer(value) ? String(value) : undefined;
}

/** Accepts `rows`, `{ rows }` and `[rows, metadata]`. Returns undefined unless the result has exactly one row. */
function readColumn(result: unknown, name: string, index: number): unknown {
  const outer: unknown = Array.isArray(result) ? result : (result as { rows?: unknown } | null | undefined)?.rows;
  if (!Array.isArray(outer)) return undefined;
  // An ORM's hook that renames keys can turn the inner array into an object.
  const rows: unknown[] = outer.length === 2 ? Object.values(Object(outer[0]) as object) : outer;
  const [row] = rows;
  if (rows.length !== 1 || typeof row !== "object" || row === null) return undefined;
  if (Array.isArray(row)) return row[index];
  // Drivers can change the case of names, add the table as a prefix, or nest the row under an empty name.
  const columns = Object.entries(Object("" in row ? row[""] : row) as Record<string, unknown>);
  return columns.find(([key]) => key === String(index) || key.toLowerCase().endsWith(name))?.[1];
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
