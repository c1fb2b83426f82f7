/**
 * A private server process that tests and benchmarks can start, freeze, kill and restart. Its processes and directories
 * are removed on `stop()`, on exit and on a signal. Where `setpriv` exists, the server also ends when this program is
 * killed.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { killAtExit } from "./exit-cleanup.ts";
import { requireFacility } from "./facilities.ts";
import { findProgram } from "./programs.ts";

export { temporaryDirectory, type TemporaryDirectory } from "./exit-cleanup.ts";
export { freePort } from "./free-port.ts";

export interface ProcessOptions {
  /** Used in error messages. */
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
  /** Added to the environment of this program. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  readonly cwd?: string | undefined;
  /** Polled every 20 ms until it returns true. A rejection counts as false. */
  readonly ready: () => Promise<boolean>;
  /** Default 120,000 ms. */
  readonly readyTimeoutMs?: number | undefined;
}

export interface ServerProcess {
  readonly name: string;
  readonly pid: number;
  readonly running: boolean;
  /** The last 64 KiB that the process wrote to standard output and standard error. */
  output(): string;
  /** Sends SIGKILL and waits for the process to exit. */
  kill(): Promise<void>;
  /** Sends SIGSTOP and waits until every thread has stopped, because a thread that is writing could still respond. */
  freeze(): void;
  /** SIGCONT. */
  thaw(): void;
  /**
   * Kills the process if it is running, calls `between` (for example to delete data or change settings), and restarts
   * it.
   */
  restart(between?: () => Promise<void> | void): Promise<void>;
  /** Sends SIGTERM, and SIGKILL after 5 s. Waits for the process to exit. */
  stop(): Promise<void>;
}

/** Starts the process and waits for `ready`. Rejects with the process's output if it fails to start. */
export async function startProcess(options: ProcessOptions): Promise<ServerProcess> {
  const server = new RunningProcess(options);
  await server.start();
  return server;
}

const OUTPUT_LIMIT = 64 * 1024;
const FREEZE_TIMEOUT_MS = 30_000;
/** Makes the kernel kill the server when this program dies without a chance to clean up. */
const SETPRIV = findProgram("setpriv");

class RunningProcess implements ServerProcess {
  readonly name: string;
  readonly #options: ProcessOptions;
  #child: ChildProcess | undefined;
  #exited: Promise<void> = Promise.resolve();
  #output = "";

  constructor(options: ProcessOptions) {
    this.name = options.name;
    this.#options = options;
  }

  get pid(): number {
    const pid = this.#child?.pid;
    if (pid === undefined) throw new Error(`${this.name} has not been started`);
    return pid;
  }

  get running(): boolean {
    return this.#child !== undefined && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  output(): string {
    return this.#output;
  }

  async start(): Promise<void> {
    const { command, args, env, cwd } = this.#options;
    const [file, ...rest] =
      SETPRIV === undefined ? [command, ...args] : [SETPRIV, "--pdeathsig", "KILL", "--", command, ...args];
    if (file === undefined) throw new Error("no command");
    const child = spawn(file, rest, { cwd, env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "pipe"] });
    this.#child = child;
    const forget = killAtExit(child);
    this.#exited = new Promise((resolve) => {
      child.once("exit", () => (forget(), resolve()));
      child.once("error", (error) => (this.#keep(String(error)), forget(), resolve()));
    });
    child.stdout.setEncoding("utf8").on("data", (text: string) => this.#keep(text));
    child.stderr.setEncoding("utf8").on("data", (text: string) => this.#keep(text));
    await this.#waitUntilReady(child);
  }

  /** After child.kill, Deno would consider a paused child to have exited. */
  #signal(name: "SIGSTOP" | "SIGCONT"): void {
    if (this.running && this.#child?.pid !== undefined) process.kill(this.#child.pid, name);
  }

  async kill(): Promise<void> {
    if (this.running) this.#child?.kill("SIGKILL");
    await this.#exited;
  }

  freeze(): void {
    requireFacility("posix");
    if (!this.running) return;
    this.#signal("SIGSTOP");
    const until = performance.now() + FREEZE_TIMEOUT_MS;
    while (this.running && !hasStopped(this.pid) && performance.now() < until) pause(1);
  }

  thaw(): void {
    if (process.platform !== "win32") this.#signal("SIGCONT");
  }

  async restart(between?: () => Promise<void> | void): Promise<void> {
    await this.kill();
    await between?.();
    await this.start();
  }

  async stop(): Promise<void> {
    if (!this.running) return;
    this.#child?.kill("SIGTERM");
    this.thaw(); // a stopped process would keep the signal for later
    const late = setTimeout(() => this.#child?.kill("SIGKILL"), 5_000);
    await this.#exited;
    clearTimeout(late);
  }

  async #waitUntilReady(child: ChildProcess): Promise<void> {
    const { ready, readyTimeoutMs = 120_000 } = this.#options;
    const until = performance.now() + readyTimeoutMs;
    while (child.pid !== undefined && child.exitCode === null && child.signalCode === null) {
      if (await ready().catch(() => false)) return;
      if (performance.now() > until) {
        await this.kill();
        throw new Error(`${this.name} was not ready after ${readyTimeoutMs} ms. Its output:\n${this.#output}`);
      }
      await sleep(20);
    }
    await this.#exited;
    throw new Error(`${this.name} ended before it was ready. Its output:\n${this.#output}`);
  }

  #keep(text: string): void {
    this.#output = (this.#output + text).slice(-OUTPUT_LIMIT);
  }
}

/** Whether all threads of the process have stopped. Always true without /proc. */
function hasStopped(pid: number): boolean {
  const tasks = `/proc/${pid}/task`;
  try {
    return readdirSync(tasks).every((task) => /^[TtZX]/.test(stateOf(readFileSync(`${tasks}/${task}/stat`, "utf8"))));
  } catch {
    return !existsSync(tasks); // a thread exited during the check, so check again
  }
}

/** The state follows the process name, which is in parentheses and may contain any character. */
function stateOf(stat: string): string {
  return stat.slice(stat.lastIndexOf(")") + 2);
}

/** Blocks this thread. */
function pause(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
