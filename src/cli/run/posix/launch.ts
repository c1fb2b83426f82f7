/** COMMAND's process. It is started before the lock is asked for, waits as a shell, and becomes COMMAND once the lock is held. */
import { spawn, type ChildProcess, type StdioOptions } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Writable } from "node:stream";
import { EXIT, Failure } from "../../exit-codes.ts";
import { type CommandProcesses, ProcessGroup, ProcessTree } from "../../../platform/process-tree.ts";

const SHELL = "/bin/sh";
const FIRST_FREE_DESCRIPTOR = 3;
/** Most shells know descriptors of one digit only. */
const LAST_OF_SHELL = 9;

const LIMITS: Partial<Record<string, string>> = {
  EMFILE: "too many open files; raise the limit (ulimit -n)",
  ENFILE: "too many open files on this machine",
  EAGAIN: "too many processes; raise the limit (ulimit -u)",
};

export interface LaunchOptions {
  readonly command: readonly string[];
  /** HOLDFAST_NAME. */
  readonly name: string;
  /** Stay in our process group. */
  readonly foreground: boolean;
  /** Open files that COMMAND gets besides standard input, output and error, by their numbers. */
  readonly descriptors: readonly number[];
}

/** How a process has ended. */
export interface Ended {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export class Launched {
  /** Of the waiting shell, and then of COMMAND. */
  readonly pid: number;
  readonly processes: CommandProcesses;
  readonly ended: Promise<Ended>;
  readonly #toShell: Writable;
  #hasBegun = false;

  constructor(child: ChildProcess, pid: number, toShell: Writable, foreground: boolean) {
    this.pid = pid;
    this.processes = foreground ? new ProcessTree(pid) : new ProcessGroup(pid);
    this.ended = new Promise((resolve) => child.once("exit", (code, signal) => resolve({ code, signal })));
    this.#toShell = toShell;
    toShell.on("error", () => {}); // EPIPE: the shell has ended, and `ended` says so
  }

  /** Whether COMMAND has begun. */
  get hasBegun(): boolean {
    return this.#hasBegun;
  }

  /** Lets COMMAND begin, with HOLDFAST_TOKEN and HOLDFAST_HELD in its environment. */
  begin(token: bigint, held: string): void {
    this.#hasBegun = true;
    this.#toShell.end(`${token}\n${held}\n`);
  }

  /** Ends the waiting shell. Does nothing once COMMAND has begun. */
  cancel(): void {
    if (this.#hasBegun) return;
    this.#toShell.destroy();
    this.processes.signal("SIGKILL");
  }
}

/** Starts the shell that waits. It has our standard input, output and error. Errors: `Failure` 78 or 126. */
export async function launch({ command, name, foreground, descriptors }: LaunchOptions): Promise<Launched> {
  const script = readFileSync(new URL("./wait-for-lock.sh", import.meta.url), "utf8");
  let channel = FIRST_FREE_DESCRIPTOR;
  while (descriptors.includes(channel)) channel++;
  const shell = channel > LAST_OF_SHELL ? "bash" : SHELL;
  const child = spawn(shell, ["-c", script, "holdfast", String(channel), ...withOddVariables(command)], {
    stdio: stdioOf(channel, descriptors),
    detached: !foreground, // a session, and with it a process group, of its own
    env: { ...process.env, HOLDFAST_NAME: name },
  });
  if (child.pid === undefined) return await notStarted(child, shell);
  // It was asked for as a pipe.
  return new Launched(child, child.pid, child.stdio[channel] as Writable, foreground);
}

function stdioOf(channel: number, descriptors: readonly number[]): StdioOptions {
  const count = Math.max(channel, ...descriptors) + 1;
  return Array.from({ length: count }, (_, number) => {
    if (number === channel) return "pipe";
    if (number < FIRST_FREE_DESCRIPTOR) return "inherit";
    return descriptors.includes(number) ? number : "ignore";
  });
}

/** Why a process has no id. Rejects with `Failure`: 78 at a limit of this user or machine, else 126. */
export function notStarted(child: ChildProcess, program: string): Promise<never> {
  return new Promise((_resolve, reject) => {
    child.once("error", (cause: NodeJS.ErrnoException) => {
      const limit = LIMITS[cause.code ?? ""];
      const exitCode = limit === undefined ? EXIT.cannotExecute : EXIT.config;
      reject(new Failure(exitCode, `cannot start ${program}: ${limit ?? cause.message}`, { cause }));
    });
  });
}

/** Some shells drop variables whose names they could not use, such as `spring.port`. env(1) gives them back to COMMAND. */
function withOddVariables(command: readonly string[]): readonly string[] {
  const odd = Object.entries(process.env).filter(([variable]) => !/^[A-Za-z_]\w*$/.test(variable));
  if (odd.length === 0 || command[0]?.includes("=")) return command;
  return ["env", "--", ...odd.map(([variable, value]) => `${variable}=${value}`), ...command];
}
