/** One lock thread, seen from the main thread: calls and their results, until the thread ends. */
import { pathToFileURL } from "node:url";
import { Worker, type WorkerOptions } from "node:worker_threads";
import { ClosedError, ConfigError, EngineUnavailableError, type HoldfastError } from "../runtime/errors.ts";
import type { FromThread, ThreadData, ToThread, Operations } from "./messages.ts";
import { Outbox } from "./outbox.ts";
import { fromPlain } from "./plain-error.ts";

/**
 * The thread inherits the flags for module loading and warnings. `--import` and `--require` are excluded, because they
 * would load a tracing agent twice.
 */
const FLAG_FOR_THREAD = /^--(experimental-(strip|transform)-types$|conditions=|no-warnings$|disable-warning=)/;

/** A message that is not the result of a call. */
export type Notice = Exclude<FromThread, readonly ["answer" | "failure", ...unknown[]]>;

export interface ThreadEvents {
  notice(message: Notice): void;
  /** The thread exited unexpectedly. */
  died(cause: Error): void;
}

interface Call {
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

/** The thread's entry point is in the same directory as this file, even after bundling. */
function startWorker(options: WorkerOptions): Worker {
  // An ES module that was bundled into CommonJS has no `import.meta`.
  if (import.meta.url === undefined) return new Worker(new URL("./lock-thread.js", pathToFileURL(__filename)), options);
  // Bundlers recognize only this exact form.
  return new Worker(new URL("./lock-thread.ts", import.meta.url), options);
}

function endedBy(cause: Error): HoldfastError {
  if (!/Cannot find module .*\block-thread\.js/.test(cause.message))
    return new EngineUnavailableError(`the lock thread has ended: ${cause.message}`, { cause });
  return new ConfigError(
    "lock-thread.js is missing from the directory of this bundle. Build it as a second entry point from holdfast/thread/lock-thread; " +
      "see docs/guide/blocked-event-loop.md",
    { cause },
  );
}

export class ThreadConnection {
  readonly #worker: Worker;
  /** Messages to a thread that has exited are dropped; the exit handler rejects their calls. */
  readonly #outbox = new Outbox<ToThread>((messages) =>
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread has no origin
    this.#worker.postMessage(messages),
  );
  readonly #events: ThreadEvents;
  readonly #calls = new Map<number, Call>();
  #lastCall = 0;
  #fault: Error | undefined;
  #end: HoldfastError | undefined;

  constructor(data: ThreadData, events: ThreadEvents) {
    this.#events = events;
    const { NODE_OPTIONS = "", ...env } = process.env;
    const flags = [...process.execArgv, ...NODE_OPTIONS.split(" ")];
    this.#worker = startWorker({
      name: "holdfast",
      workerData: data,
      env,
      execArgv: flags.filter((flag) => FLAG_FOR_THREAD.test(flag)),
    });
    this.#worker.on("message", (messages: readonly FromThread[]) => {
      for (const message of messages) this.#receive(message);
    });
    this.#worker.on("error", (error) => (this.#fault = error));
    this.#worker.on("exit", (code) => this.#exited(code));
    this.#worker.unref();
  }

  /** Rejects when the thread has ended, or ends before it answers. */
  call<Operation extends keyof Operations>(
    operation: Operation,
    ...parameters: Parameters<Operations[Operation]>
  ): ReturnType<Operations[Operation]> {
    const answer = new Promise((resolve, reject) => {
      if (this.#end !== undefined) {
        reject(this.#end);
        return;
      }
      const call = ++this.#lastCall;
      this.#calls.set(call, { resolve, reject });
      this.#outbox.send([call, operation, ...parameters]);
    });
    return answer as ReturnType<Operations[Operation]>;
  }

  /** Ends the thread, whatever a module of the user's still does in it. */
  async end(): Promise<void> {
    this.#end ??= new ClosedError();
    await this.#worker.terminate();
  }

  #receive(message: FromThread): void {
    if (message[0] !== "answer" && message[0] !== "failure") return this.#events.notice(message);
    const call = this.#calls.get(message[1]);
    this.#calls.delete(message[1]);
    if (message[0] === "answer") call?.resolve(message[2]);
    else call?.reject(fromPlain(message[2]));
  }

  #exited(code: number): void {
    const wasExpected = this.#end !== undefined;
    const cause = this.#fault ?? new Error(`its exit code was ${code}`);
    this.#end ??= endedBy(cause);
    for (const call of this.#calls.values()) call.reject(this.#end);
    this.#calls.clear();
    if (!wasExpected) this.#events.died(cause);
  }
}
