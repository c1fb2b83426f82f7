/** Strings that must not appear in errors, warnings or command output, even when a driver quotes them. */

/** Shorter strings would match ordinary words and numbers. */
const MIN_LENGTH = 3;
const MAX_LENGTH = 4_096;
const MAX_SECRETS = 256;
const patterns = new Map<string, RegExp>();

/** From now on, `redact` replaces `secret` wherever it is not part of a longer word. */
export function hideSecret(secret: string): void {
  if (secret.length < MIN_LENGTH || secret.length > MAX_LENGTH) return;
  const literal = secret.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  patterns.delete(secret);
  // Case-insensitive, because drivers convert what they take for a host name to lower case.
  patterns.set(secret, new RegExp(`(?<![a-z0-9])${literal}(?![a-z0-9])`, "gi"));
  const [oldest = ""] = patterns.keys();
  if (patterns.size > MAX_SECRETS) patterns.delete(oldest);
}

export function redact(text: string): string {
  let result = text;
  for (const pattern of patterns.values()) result = result.replace(pattern, "***");
  return result;
}

/** Whether printing `value`, typically a driver's error with its causes, would reveal a secret. */
export function revealsSecret(value: unknown, depth = 5): boolean {
  if (patterns.size === 0) return false;
  if (typeof value === "string") return redact(value) !== value;
  if (typeof value !== "object" || value === null || depth === 0) return false;
  return Object.values(Object.getOwnPropertyDescriptors(value)).some((field) => revealsSecret(field.value, depth - 1));
}
