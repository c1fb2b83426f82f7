/** Validates node paths and applies the chroot. */
import { invalidArgument } from "./errors.ts";

/**
 * Throws unless `path` is absolute and has no empty, `.` or `..` segment, trailing slash, control character, surrogate,
 * or character in U+E000–U+F8FF or U+FFF0–U+FFFF. Source: `PathUtils.validatePath` of Apache ZooKeeper.
 */
export function checkPath(path: string, sequential = false): void {
  if (typeof path !== "string" || !path.startsWith("/")) throw bad(path, "must start with a slash");
  if (path === "/") return;
  // The server appends the sequence number before validating the path, so `/queue/` is a valid prefix.
  const whole = sequential ? `${path}0` : path;
  if (whole.endsWith("/")) throw bad(path, "must not end with a slash");
  if (whole.includes("//")) throw bad(path, "must not contain an empty segment");
  if (/\/\.{1,2}(?:\/|$)/.test(whole)) throw bad(path, "must not contain the segment . or ..");
  if (FORBIDDEN.test(whole)) throw bad(path, "must not contain control, private-use or non-BMP characters");
}

const FORBIDDEN = /[\p{Cc}\u{d800}-\u{f8ff}\u{fff0}-\u{10ffff}]/u;

function bad(path: string, why: string): Error {
  return invalidArgument(`the path ${JSON.stringify(path)} ${why}`);
}

/** A prefix that is transparently added to all paths of a client. */
export class Chroot {
  readonly #prefix: string;

  /** `prefix` is empty, "/" or a path. */
  constructor(prefix: string) {
    if (prefix !== "" && prefix !== "/") checkPath(prefix);
    this.#prefix = prefix === "/" ? "" : prefix;
  }

  /** With `sequential`, the path is a name prefix, so "/" means a child of the chroot instead of the chroot itself. */
  toServer(path: string, sequential = false): string {
    if (this.#prefix === "") return path;
    return path === "/" && !sequential ? this.#prefix : this.#prefix + path;
  }

  toClient(path: string): string {
    if (this.#prefix === "") return path;
    if (path === this.#prefix) return "/";
    return path.startsWith(`${this.#prefix}/`) ? path.slice(this.#prefix.length) : path;
  }
}
