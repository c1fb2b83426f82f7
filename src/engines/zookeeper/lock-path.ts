/**
 * Maps lock names to paths, reversibly. Every UTF-8 byte other than a letter, digit, `-` or `_` is encoded as `%XX`.
 * Names therefore cannot collide or contain an invalid character, and `~` is reserved for Holdfast's own nodes.
 */

const PLAIN = /^[\w-]+$/;
const SEGMENT = /^((?:[\w-]|%[\dA-F]{2})+)(?:~([1-9]\d*))?$/;

/** The container of the requests for `name`. Generation 0 has no number; see generations.ts. */
export function lockPath(root: string, name: string, generation = 0): string {
  const suffix = generation === 0 ? "" : `~${generation}`;
  return childPath(root, `${encodeName(name)}${suffix}`);
}

export function childPath(parent: string, child: string): string {
  return `${parent === "/" ? "" : parent}/${child}`;
}

export function encodeName(name: string): string {
  if (PLAIN.test(name)) return name;
  let encoded = "";
  for (const byte of Buffer.from(name)) {
    const character = String.fromCharCode(byte);
    encoded += PLAIN.test(character) ? character : `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  }
  return encoded;
}

/** Decodes a child of the root. Returns undefined if it is not a lock's container. */
export function nameOf(segment: string): string | undefined {
  const encoded = SEGMENT.exec(segment)?.[1];
  if (encoded === undefined) return undefined;
  try {
    const name = decodeURIComponent(encoded);
    return encodeName(name) === encoded ? name : undefined;
  } catch {
    return undefined; // invalid UTF-8
  }
}
