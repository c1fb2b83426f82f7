/** All processes that belong to COMMAND: its own session, or (with --foreground) COMMAND and its descendants. */
import { allProcesses, hasVariable, type ProcessEntry } from "./process-list.ts";

export interface CommandProcesses {
  /** Sends a signal to all of them. Never throws: they may have exited. */
  signal(signal: NodeJS.Signals): void;
  /** Whether all have exited. */
  haveExited(): boolean;
}

/**
 * Signals whose meaning is up to COMMAND. They would terminate a helper such as timeout(1) and leave its child behind.
 */
const FOR_GROUP_ONLY = new Set<NodeJS.Signals>(["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGWINCH"]);

/**
 * The session that `pid` leads. timeout(1) and shells with job control start work in further process groups of that
 * session. Where sessions cannot be listed, those groups are found among the descendants.
 */
export class ProcessSession implements CommandProcesses {
  readonly #pid: number;
  readonly #descendants: ProcessTree;

  constructor(pid: number) {
    this.#pid = pid;
    this.#descendants = new ProcessTree(pid);
  }

  signal(signal: NodeJS.Signals): void {
    // Listed first, because the signal may orphan descendants.
    const groups = new Set([this.#pid]);
    try {
      if (!FOR_GROUP_ONLY.has(signal)) for (const { group } of this.#running()) groups.add(group);
    } catch {
      // ps(1) could not be started. The main group must receive the signal regardless.
    }
    for (const group of groups) kill(-group, signal);
  }

  haveExited(): boolean {
    return this.#running().length === 0;
  }

  /** Zombies do not count: they stay listed forever in a container whose first process reaps none. */
  #running(): ProcessEntry[] {
    const all = allProcesses();
    const descendants = all[0]?.session === undefined ? this.#descendants.runningIn(all) : [];
    const members = all.filter(({ group, session }) => group === this.#pid || session === this.#pid);
    return [...members, ...descendants].filter(({ state }) => state !== "Z");
  }
}

/**
 * `pid` and its descendants. They are signaled one by one, because an interactive shell puts the whole pipeline,
 * including holdfast, into one group. Descendants are remembered once seen, because an orphan gets a new parent.
 */
export class ProcessTree implements CommandProcesses {
  readonly #pid: number;
  /** Maps process ids to start times. */
  readonly #known = new Map<number, string>();
  readonly #beforeSignal: (processes: readonly ProcessEntry[]) => void;
  #variable: string | undefined;

  constructor(pid: number, beforeSignal: (processes: readonly ProcessEntry[]) => void = () => {}) {
    this.#pid = pid;
    this.#beforeSignal = beforeSignal;
  }

  /**
   * Also includes the processes of this session that inherited `variable` (NAME=VALUE). Ctrl-C can end COMMAND before
   * its descendants were ever listed, and does not reach those in other process groups.
   */
  includeInheritors(variable: string): void {
    this.#variable = variable;
  }

  signal(signal: NodeJS.Signals): void {
    const running = this.runningIn(allProcesses());
    this.#beforeSignal(running);
    for (const { pid } of running) kill(pid, signal);
  }

  haveExited(): boolean {
    return this.runningIn(allProcesses()).length === 0;
  }

  runningIn(all: readonly ProcessEntry[]): ProcessEntry[] {
    if (this.#known.size === 0) {
      const root = all.find((entry) => entry.pid === this.#pid);
      if (root !== undefined) this.#known.set(root.pid, root.start);
    }
    this.#addInheritors(all);
    this.#addDescendants(all);
    return all.filter((entry) => this.#known.get(entry.pid) === entry.start && entry.state !== "Z");
  }

  #addInheritors(all: readonly ProcessEntry[]): void {
    const own = all.find(({ pid }) => pid === process.pid);
    if (this.#variable === undefined || own?.session === undefined) return;
    for (const { pid, session, start } of all) {
      const isCandidate = session === own.session && pid !== own.pid && Number(start) >= Number(own.start);
      if (isCandidate && this.#known.get(pid) !== start && hasVariable(pid, this.#variable))
        this.#known.set(pid, start);
    }
  }

  #addDescendants(all: readonly ProcessEntry[]): void {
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

/** Returns whether the process or group exists. Signal 0 only checks that. */
export function kill(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch (error) {
    // EPERM: it exists, and belongs to another user.
    return error instanceof Error && "code" in error && error.code === "EPERM";
  }
}
