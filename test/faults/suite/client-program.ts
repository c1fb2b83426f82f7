/** The program of a client process: connects, works, and executes the controller's commands. */
import { appendFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { census } from "./census.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import type { LockManager } from "../../../src/index.ts";
import { historyFile, HistoryRecorder } from "../../../engine-kit/history/index.ts";
import type { Register } from "./actor.ts";
import { engineFor } from "./deployment.ts";
import type { RoundIntervals } from "./load.ts";
import type { ClientConfig, FromClient, ToClient } from "./messages.ts";
import { errorCode, product } from "./product.ts";
import { countSocketWrites } from "./socket-writes.ts";
import { recordCpuWaits } from "./stalls.ts";
import { type Occupation, Worker } from "./worker.ts";

const MAX_CONNECTS = 400;

const config = JSON.parse(process.argv[2] ?? "{}") as ClientConfig;
const recorder = new HistoryRecorder(config.name, historyFile(config.historyPath));
const trouble = (what: string): void => appendFileSync(config.troublePath, `${config.name}: ${what}\n`);
const send = (message: FromClient): void => void process.send?.(message, undefined, undefined, () => {});

process.on("unhandledRejection", (reason) => trouble(`unhandled rejection: ${stackOf(reason)}`));
process.on("uncaughtException", (error) => trouble(`uncaught exception: ${stackOf(error)}`));
process.on("warning", (warning) => {
  if (warning.name === "MaxListenersExceededWarning") trouble(stackOf(warning));
  const line = `${systemClock.monotonicMs().toFixed(1)} ${config.name}: ${String(warning)}\n`;
  appendFileSync(join(dirname(config.historyPath), "warnings.log"), line);
});

const writes = new Map<number, (taken: boolean) => void>();
let lastWrite = 0;
const register: Register = (resource, token, write) =>
  new Promise((resolve) => {
    writes.set(++lastWrite, resolve);
    send(["write", lastWrite, resource, token, write]);
  });

// A clock creates one permanent, unreferenced timer at its first wait. A release has a clock of its own.
for (const clock of [systemClock, product("core").systemClock]) clock.stayAlive().cancel();
let started: Worker | undefined;
const takeRequestCount = countSocketWrites();
setInterval(() => send(["status", started?.waitingSinceMs ?? Infinity, takeRequestCount()]), 200).unref();
// A SQLite client that waits for a CPU may hold the write lock meanwhile.
recordCpuWaits(recorder, config.setting.traits.engine !== "sqlite");
census.reset();
const ready = begin();

process.on("message", (message: ToClient) => {
  if (message[0] === "wrote") {
    writes.get(message[1])?.(message[2]);
    writes.delete(message[1]);
    return;
  }
  const [, id, method, ...parameters] = message;
  perform(method, parameters).then(
    (result) => send(["answer", id, result]),
    (error: unknown) => send(["answer", id, undefined, stackOf(error)]),
  );
});

async function begin(): Promise<{ readonly locks: LockManager; readonly worker: Worker }> {
  const locks = await connectPatiently();
  const worker = new Worker({ locks, newManager, clock: systemClock, recorder, register, setting: config.setting });
  worker.start();
  started = worker;
  locks.closeOnSignal({ finishMs: config.setting.ttlMs });
  process.once("SIGTERM", endByItself);
  return { locks, worker };
}

/** It closes at SIGTERM too. Otherwise its campaign would keep the process alive for as long as an outage lasts. */
async function newManager(): Promise<LockManager> {
  const locks = await product(".").connect(engineFor(config.spec), { lazy: true });
  locks.closeOnSignal({ finishMs: config.setting.ttlMs });
  return locks;
}

/**
 * A program that listens for the signal must exit on its own. This one does when its work has ended and the controller
 * has disconnected.
 */
function endByItself(): void {
  void ready.then(({ worker }) => worker.finish()).then(() => process.disconnect());
}

async function perform(method: string, parameters: readonly unknown[]): Promise<unknown> {
  const { locks, worker } = await ready;
  const [name, ahead] = parameters as [string, number];
  switch (method) {
    case "ready":
      return undefined;
    case "takeRoundCounts":
      return worker.takeRoundCounts();
    case "setIntervals":
      return worker.setIntervals(parameters[0] as RoundIntervals);
    case "finish":
      return await worker.finish();
    case "queueUp":
      return await worker.queueUp(name, ahead);
    case "leave":
      return await worker.leave(name);
    case "burst":
      return await worker.burst(...(parameters as [number, number, boolean]));
    case "evict":
      return await worker.evict();
    case "probe":
      return await worker.probe(name);
    case "occupy":
      return await worker.occupy(name, parameters[1] as Occupation);
    case "retainedLocks":
      return await worker.retainedLocks();
    case "block":
      return block(parameters[0] as number);
    case "close":
      return await close(locks, worker);
    default:
      throw new Error(`no such command: ${method}`);
  }
}

/** Blocks the event loop. */
function block(ms: number): void {
  recorder.tell({ kind: "stopped", victim: config.name });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  recorder.tell({ kind: "resumed", victim: config.name });
}

/** Closes the manager and reports any leaks. Afterwards only the controller keeps this process alive. */
async function close(locks: LockManager, worker: Worker): Promise<readonly string[]> {
  process.off("SIGTERM", endByItself);
  // The manager closes in the middle of the workloads, which ends their pending calls.
  const over = worker.finish();
  await locks.close({ finishMs: 0 });
  await over;
  for (let turn = 0; turn < 160 && census.left().length > 0; turn++) await pause(50);
  for (const surprise of worker.surprises) trouble(`unexpected error: ${surprise}`);
  return census.left();
}

/** A client may start while the server is unavailable, read-only or rejecting its password. */
async function connectPatiently(): Promise<LockManager> {
  for (let tries = 1; ; tries++) {
    try {
      return await product(".").connect(engineFor(config.spec));
    } catch (error) {
      if (!["ENGINE_UNAVAILABLE", "CONFIG"].includes(errorCode(error) ?? "") || tries === MAX_CONNECTS) throw error;
      await pause(100);
    }
  }
}

/** Not counted by the census. */
function pause(ms: number): Promise<void> {
  return census.pause(ms);
}

function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? String(error)) : String(error);
}
