/** The controller's view of a client: a child process, or for the memory engine an object in this process. */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { ClockShim } from "../../../servers/clock-shim.ts";
import { killAtExit } from "../../../servers/exit-cleanup.ts";
import { historyFile, HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { PausableClock } from "../../../engine-kit/pausable-clock.ts";
import type { Register, WorkerSetting } from "./actor.ts";
import type { Deployment, EngineSpec, LoginChange } from "./deployment.ts";
import type { RoundCounts, RoundIntervals } from "./load.ts";
import type { ClientConfig, FromClient, ToClient } from "./messages.ts";
import { product } from "./product.ts";
import { type Occupation, Worker } from "./worker.ts";

export interface Client {
  /** With its incarnation: `client-2.1`. */
  readonly name: string;
  /** How it connects, with the original login. Undefined for an in-process client. */
  readonly spec?: EngineSpec | undefined;
  /** When its oldest pending request was made, on the monotonic clock, or `Infinity`. */
  readonly waitingSinceMs: number;
  /** Resolves when it has connected. */
  ready(): Promise<void>;
  /** The rounds that it has completed since the previous call. */
  takeRoundCounts(): Promise<RoundCounts>;
  setIntervals(intervals: RoundIntervals): Promise<void>;
  /** Ends each of its lanes after the current round. */
  finish(): Promise<void>;
  queueUp(name: string, ahead: number): Promise<void>;
  leave(name: string): Promise<void>;
  /**
   * Requests many names at once, from number `first` on, and returns the error of each failure. With `keeps` it does
   * not release them.
   */
  burst(first: number, names: number, keeps: boolean): Promise<string[]>;
  /** Evicts all holders of the names that lanes use. */
  evict(): Promise<void>;
  /** Calls `tryAcquire` and records the result. */
  probe(name: string): Promise<void>;
  /** Resolves when it has acquired `name`, which it then holds. */
  occupy(name: string, occupation: Occupation): Promise<void>;
  /** Reports released locks that remain on the heap. */
  retainedLocks(): Promise<readonly string[]>;
  /** Blocks its event loop. Undefined for a client that shares this process. */
  readonly block?: (ms: number) => Promise<void>;
  pause(): void;
  resume(): void;
  /** Kills it, so that it cannot clean up. */
  kill(): Promise<void>;
  /** After the run, disposes of a killed in-process client. */
  bury?(): Promise<void>;
  /** Closes its manager, and reports any leaks and whether it exited on its own. */
  close(): Promise<readonly string[]>;
  /** Sends SIGTERM, on which it closes its manager. Undefined for an in-process client. */
  readonly terminate?: () => Promise<readonly string[]>;
}

export interface ClientContext {
  readonly deployment: Deployment;
  readonly directory: string;
  readonly register: Register;
  /** Called with the number of requests that a client has sent to the servers since its previous report. */
  readonly onRequests: (requests: number) => void;
  /** The wall clock that all client processes share. */
  readonly clock: ClockShim;
  readonly login?: LoginChange | undefined;
}

export const troubleFile = (directory: string): string => join(directory, "trouble.txt");
export const historyPath = (directory: string, name: string): string => join(directory, `${name}.jsonl`);

/** Records an unexpected error. */
export function reportTrouble(directory: string, what: string): void {
  appendFileSync(troubleFile(directory), `${what}\n`);
}

export async function startClient(
  context: ClientContext,
  name: string,
  setting: WorkerSetting,
  inThread: boolean,
): Promise<Client> {
  return context.deployment.spec === undefined
    ? simulatedPeer(context, name, setting)
    : new ClientProcess(context, name, setting, inThread);
}

/** Runs visitor-program.ts and resolves to its exit code. */
export async function runVisitor(context: ClientContext, name: string, setting: WorkerSetting): Promise<unknown> {
  const child = forkClient("visitor-program.ts", context, name, setting, false);
  const timeout = setTimeout(() => child.kill("SIGKILL"), VISITOR_TIMEOUT_MS);
  const [code] = (await once(child, "exit")) as unknown[];
  clearTimeout(timeout);
  return code;
}

function forkClient(
  program: string,
  { deployment, directory, clock, login }: ClientContext,
  name: string,
  setting: WorkerSetting,
  inThread: boolean,
): ChildProcess {
  const { spec } = deployment;
  if (spec === undefined) throw new Error("this engine cannot be shared between processes");
  const config: ClientConfig = {
    name,
    historyPath: historyPath(directory, name),
    troublePath: troubleFile(directory),
    spec: inThread ? { kind: "thread", options: spec } : spec,
    setting,
  };
  const text = JSON.stringify(config);
  if (login !== undefined && !text.includes(login.from)) throw new Error("the configuration has no login to replace");
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const child = fork(
    join(import.meta.dirname, program),
    [login === undefined ? text : text.replaceAll(login.from, login.to)],
    {
      serialization: "advanced",
      // Holdfast warns about most faults. The cache saves each new client from stripping and compiling the source.
      env: { NODE_NO_WARNINGS: "1", NODE_COMPILE_CACHE: join(directory, COMPILE_CACHE), ...env, ...clock.env },
    },
  );
  child.once("exit", killAtExit(child));
  return child;
}

const ENDS_WITHIN_MS = 30_000;
const CLOSES_WITHIN_MS = 120_000;
const VISITOR_TIMEOUT_MS = 120_000;
export const COMPILE_CACHE = "compile-cache";

class ClientProcess implements Client {
  readonly name: string;
  readonly spec: EngineSpec | undefined;
  waitingSinceMs = Infinity;
  readonly #directory: string;
  readonly #child: ChildProcess;
  readonly #exited: Promise<number | null>;
  readonly #calls = new Map<number, (message: FromClient & { 0: "answer" }) => void>();
  #lastCall = 0;

  constructor(context: ClientContext, name: string, setting: WorkerSetting, inThread: boolean) {
    const { register } = context;
    this.name = name;
    this.spec = context.deployment.spec;
    this.#directory = context.directory;
    this.#child = forkClient("client-program.ts", context, name, setting, inThread);
    this.#exited = new Promise((resolve) => {
      this.#child.once("exit", (code) => {
        for (const [id, settle] of this.#calls) settle(["answer", id, undefined, `${name} is gone`]);
        resolve(code);
      });
    });
    this.#child.on("error", () => {}); // a command to a dead client is rejected by the "exit" listener
    this.#child.on("message", (message: FromClient) => {
      if (message[0] === "answer") this.#calls.get(message[1])?.(message);
      else if (message[0] === "status") {
        this.waitingSinceMs = message[1];
        context.onRequests(message[2]);
      } else {
        const [, id, resource, token, write] = message;
        void register(resource, token, write).then((taken) => this.#send(["wrote", id, taken]));
      }
    });
  }

  readonly block = async (ms: number): Promise<void> => void (await this.#call("block", ms));

  async ready(): Promise<void> {
    await this.#call("ready");
  }

  async takeRoundCounts(): Promise<RoundCounts> {
    return (await this.#call("takeRoundCounts")) as RoundCounts;
  }

  async setIntervals(intervals: RoundIntervals): Promise<void> {
    await this.#call("setIntervals", intervals);
  }

  async finish(): Promise<void> {
    await this.#call("finish");
  }

  async queueUp(name: string, ahead: number): Promise<void> {
    await this.#call("queueUp", name, ahead);
  }

  async leave(name: string): Promise<void> {
    await this.#call("leave", name);
  }

  async burst(first: number, names: number, keeps: boolean): Promise<string[]> {
    return (await this.#call("burst", first, names, keeps)) as string[];
  }

  async evict(): Promise<void> {
    await this.#call("evict");
  }

  async probe(name: string): Promise<void> {
    await this.#call("probe", name);
  }

  async occupy(name: string, occupation: Occupation): Promise<void> {
    await this.#call("occupy", name, occupation);
  }

  async retainedLocks(): Promise<readonly string[]> {
    return (await this.#call("retainedLocks")) as readonly string[];
  }

  pause(): void {
    this.#child.kill("SIGSTOP");
  }

  resume(): void {
    this.#child.kill("SIGCONT");
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#exited;
  }

  async close(): Promise<readonly string[]> {
    // Without a deadline, the run would end without a verdict or a history.
    const late = setTimeout(() => this.#child.kill("SIGKILL"), CLOSES_WITHIN_MS);
    const left = (await this.#call("close")
      .catch((error: unknown) => {
        reportTrouble(this.#directory, `${this.name} did not finish its work and close: ${String(error)}`);
        return [];
      })
      .finally(() => clearTimeout(late))) as readonly string[];
    if (this.#child.connected) this.#child.disconnect();
    return [...left, ...(await this.#endsByItself())];
  }

  readonly terminate = async (): Promise<readonly string[]> => {
    await this.ready(); // an earlier signal would simply terminate it
    this.#child.kill("SIGTERM");
    return await this.#endsByItself();
  };

  async #endsByItself(): Promise<readonly string[]> {
    const late = setTimeout(() => this.#child.kill("SIGKILL"), ENDS_WITHIN_MS);
    const code = await this.#exited;
    clearTimeout(late);
    if (code === null) return ["something that kept it alive"];
    if (code !== 0) reportTrouble(this.#directory, `${this.name} ended with exit code ${code}`);
    return [];
  }

  #call(method: string, ...parameters: unknown[]): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (!this.#child.connected) return reject(new Error(`${this.name} is gone`));
      const id = ++this.#lastCall;
      this.#calls.set(id, ([, , result, error]) => {
        this.#calls.delete(id);
        if (error === undefined) resolve(result);
        else reject(new Error(error));
      });
      this.#send(["call", id, method, ...parameters]);
    });
  }

  #send(message: ToClient): void {
    if (this.#child.connected) this.#child.send(message, () => {});
  }
}

/** Its timers stop like those of a paused process, and its responses wait in the faulty store. */
async function simulatedPeer(
  { deployment, directory, register }: ClientContext,
  name: string,
  setting: WorkerSetting,
): Promise<Client> {
  if (deployment.open === undefined) throw new Error("the deployment says neither how to connect nor how to open");
  const clock = new PausableClock();
  const file = historyFile(historyPath(directory, name));
  let dead = false;
  const recorder = new HistoryRecorder(name, {
    write: (event) => dead || file.write(event),
    close: () => file.close(),
  });
  const { open } = deployment;
  const newManager = () => product(".").connect(open(clock), { lazy: true });
  const locks = await product(".").connect(open(clock));
  // Code that still runs between the kill and the disposal must not write to the fenced resource.
  const registerAlive: Register = async (...write) => !dead && (await register(...write));
  const worker = new Worker({ locks, newManager, clock, recorder, register: registerAlive, setting });
  worker.start();
  return {
    name,
    get waitingSinceMs() {
      return worker.waitingSinceMs;
    },
    ready: async () => {},
    takeRoundCounts: async () => worker.takeRoundCounts(),
    setIntervals: async (intervals) => worker.setIntervals(intervals),
    finish: () => worker.finish(),
    queueUp: (lock, ahead) => worker.queueUp(lock, ahead),
    leave: (lock) => worker.leave(lock),
    burst: (first, names, keeps) => worker.burst(first, names, keeps),
    evict: () => worker.evict(),
    probe: (lock) => worker.probe(lock),
    occupy: (lock, occupation) => worker.occupy(lock, occupation),
    retainedLocks: () => worker.retainedLocks(),
    pause: () => clock.pause(),
    resume: () => clock.resume(),
    kill: async () => {
      dead = true;
      clock.pause();
    },
    async bury() {
      const over = worker.finish();
      clock.resume();
      await locks.close({ finishMs: 0 });
      await over;
    },
    async close() {
      const over = worker.finish();
      await locks.close({ finishMs: 0 });
      await over;
      recorder.close();
      for (const surprise of worker.surprises) reportTrouble(directory, `${name}: unexpected error: ${surprise}`);
      return [];
    },
  };
}
