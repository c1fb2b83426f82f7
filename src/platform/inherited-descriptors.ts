/**
 * The open files that our parent gave us besides standard input, output and error (`exec 3<file`, the sockets of systemd).
 * Node closes them for every process that it starts, so `launch` hands them to COMMAND by number.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";

const FIRST = 3;
/** Bits of open(2), as /proc/self/fdinfo shows them. */
const ACCESS_MODE = 0o3;
const CLOSED_ON_EXEC = 0o2000000;

interface Descriptor {
  readonly number: number;
  /** What it is open on: a path, `pipe:[4711]`, `socket:[4711]`, `anon_inode:[eventpoll]`. */
  readonly target: string;
  readonly flags: number;
}

/**
 * Their numbers, in order. To be asked before this process opens anything itself. Linux only: elsewhere nobody can tell
 * them from Node's own, and none are handed on.
 */
export function inheritedDescriptors(): readonly number[] {
  const all = openDescriptors();
  // Node's first own one took the lowest free number, so whatever stands below was there before.
  const firstOwn = Math.min(
    ...all.filter(({ target }) => target.startsWith("anon_inode:")).map(({ number }) => number),
  );
  return all
    .filter((each) => each.number < firstOwn || !isOfNode(each, all))
    .filter(({ flags }) => (flags & CLOSED_ON_EXEC) !== 0) // the others reach COMMAND by themselves
    .map(({ number }) => number);
}

/** Node has event queues, pipes to itself, and /dev/null open for reading. */
function isOfNode({ number, target, flags }: Descriptor, all: readonly Descriptor[]): boolean {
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
    return undefined; // the one with which the folder was read
  }
}
