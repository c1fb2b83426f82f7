/** All processes that belong to COMMAND: a process group of its own, or (with --foreground) COMMAND and its descendants. */
import { allProcesses, type ProcessEntry } from "./process-list.ts";

export interface CommandProcesses {
  /** Sends a signal to all of them. Never throws: they may have ended. */
  signal(signal: NodeJS.Signals): void;
  /** Whether all have ended. */
  areGone(): boolean;
}

/** The process group that `pid` leads. */
export class ProcessGroup implements CommandProcesses {
  readonly #pid: number;

  constructor(pid: number) {
    this.#pid = pid;
  }

  signal(signal: NodeJS.Signals): void {
    kill(-this.#pid, signal);
  }

  /** Zombies do not count: where the first process of a container collects none, they stay listed for ever. */
  areGone(): boolean {
    return !kill(-this.#pid, 0) || !allProcesses().some(({ group, state }) => group === this.#pid && state !== "Z");
  }
}

/**
 * `pid` and its descendants. They are signalled one by one, because an interactive shell puts the whole pipeline, and
 * with it holdfast, into one group. Descendants seen once are remembered: a process whose parent has ended gets another
 * parent.
 */
export class ProcessTree implements CommandProcesses {
  readonly #pid: number;
  /** From process id to the time at which the process started. */
  readonly #known = new Map<number, string>();

  constructor(pid: number) {
    this.#pid = pid;
  }

  signal(signal: NodeJS.Signals): void {
    for (const { pid } of this.#running()) kill(pid, signal);
  }

  areGone(): boolean {
    return this.#running().length === 0;
  }

  #running(): ProcessEntry[] {
    const all = allProcesses();
    this.#addDescendants(all);
    return all.filter((entry) => this.#known.get(entry.pid) === entry.start && entry.state !== "Z");
  }

  #addDescendants(all: readonly ProcessEntry[]): void {
    if (this.#known.size === 0) {
      const root = all.find((entry) => entry.pid === this.#pid);
      if (root !== undefined) this.#known.set(root.pid, root.start);
    }
    const found = new Set(all.flatMap(({ pid, start }) => (this.#known.get(pid) === start ? pid : [])));
    let before = -1;
    while (before !== found.size) {
      before = found.size;
      for (const { pid, parent, start } of all) {
        if (!found.has(parent) || found.has(pid)) continue;
        found.add(pid);
        this.#known.set(pid, start);
      }
    }
  }
}

/** Whether there is such a process or group. Signal 0 only asks. */
export function kill(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch (error) {
    // EPERM: it exists, and belongs to another user.
    return error instanceof Error && "code" in error && error.code === "EPERM";
  }
}
