/** Validates lock names and published values, and generates request ids. */
import type { Clock } from "../../runtime/clock.ts";

export const MAX_NAME_BYTES = 512;
/** In UTF-8, per UTF-16 code unit. */
const MAX_BYTES_PER_UNIT = 3;

/**
 * Returns an error message unless the name is 1 to 512 bytes of well-formed Unicode. Engines must encode any such name
 * injectively.
 */
export function nameProblem(name: string): string | undefined {
  if (name.length === 0) return "a lock name must not be empty";
  if (!name.isWellFormed()) return "a lock name must be well-formed Unicode (it has a lone surrogate)";
  if (name.length * MAX_BYTES_PER_UNIT <= MAX_NAME_BYTES) return undefined;
  const bytes = Buffer.byteLength(name);
  if (bytes > MAX_NAME_BYTES) {
    return `a lock name must be at most ${MAX_NAME_BYTES} bytes in UTF-8; received ${bytes}. Hash the long part.`;
  }
  return undefined;
}

export const MAX_VALUE_BYTES = 4_096;

/** Returns an error message unless the value is well-formed Unicode of at most 4 KiB. */
export function valueProblem(value: string): string | undefined {
  if (!value.isWellFormed()) return "a published value must be well-formed Unicode (it has a lone surrogate)";
  const bytes = Buffer.byteLength(value);
  if (bytes > MAX_VALUE_BYTES) {
    return `a published value must be at most ${MAX_VALUE_BYTES} bytes in UTF-8; received ${bytes}. Publish an address instead.`;
  }
  return undefined;
}

const REQUEST_ID_BYTES = 16;

/**
 * A new request id: 128 bits from the crypto generator, one per request, as 22 characters of base64url. Never logged.
 */
export function newRequestId(clock: Clock): string {
  const bytes = clock.randomBytes(REQUEST_ID_BYTES);
  return (Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes)).toString("base64url");
}
