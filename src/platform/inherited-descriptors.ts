/**
 * File descriptors above 2 that the parent passed to this process (`exec 3<file`, systemd's sockets). Node closes them
 * in every child, so `launch` passes them to COMMAND explicitly.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";

const FIRST = 3;
/** Bits of open(2), as /proc/self/fdinfo shows them. */
const ACCESS_MODE = 0o3;
const CLOSED_ON_EXEC = 0o2000000;

interface Descriptor {
  readonly number: number;
  /** The descriptor's target: a path, `pipe:[4711]`, `socket:[4711]` or `anon_inode:[eventpoll]`. */
  readonly target: string;
  readonly flags: number;
}

/**
 * Returns the inherited descriptors in ascending order. Call it before this process opens any file. Outside Linux they
 * cannot be distinguished from Node's own, so none are returned.
 */
export function inheritedDescriptors(): readonly number[] {
  const all = openDescriptors();
  // Node's first descriptor got the lowest free number, so all lower ones were inherited.
  const firstOwn = Math.min(
    ...all.filter(({ target }) => target.startsWith("anon_inode:")).map(({ number }) => number),
  );
  return all
    .filter((each) => each.number < firstOwn || !isNodeDescriptor(each, all))
    .filter(({ flags }) => (flags & CLOSED_ON_EXEC) !== 0) // COMMAND inherits the others automatically
    .map(({ number }) => number);
}

/** Node has event queues, pipes to itself, and /dev/null open for reading. */
function isNodeDescriptor({ number, target, flags }: Descriptor, all: readonly Descriptor[]): boolean {
  if (target.startsWith("anon_inode:")) return true;
  if (target === "/dev/null") return (flags & ACCESS_MODE) === 0;
  return target.startsWith("pipe:") && all.some((other) => other.target === target && other.number !== number);
}

function openDescriptors(): Descriptor[] {
  if (process.platform !== "linux") return [];
  try {
    const numbers = readdirSync("/proc/self/fd").map(Number);
    return numbers
      .filter((number) => number >= FIRST)
      .flatMap((number) => describe(number) ?? [])
      .sort((left, right) => left.number - right.number);
  } catch {
    return []; // no /proc
  }
}

function describe(number: number): Descriptor | undefined {
  try {
    const info = readFileSync(`/proc/self/fdinfo/${number}`, "utf8");
    const flags = Number.parseInt(/^flags:\s*(\d+)/m.exec(info)?.[1] ?? "0", 8);
    return { number, target: readlinkSync(`/proc/self/fd/${number}`), flags };
  } catch {
    return undefined; // the descriptor that was used to read the directory
  }
}
