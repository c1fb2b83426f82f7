/** The entry point of the lock thread, which runs the engine and serves the main thread's calls. */
import { parentPort, workerData } from "node:worker_threads";
import type { Engine } from "../core/contract/engine.ts";
import { nextTick } from "../runtime/clock.ts";
import { ConfigError } from "../runtime/errors.ts";
import { engineForUrl } from "../engines/registry.ts";
import type { FromThread, ThreadData, ToThread, Warning } from "./messages.ts";
import { Outbox } from "./outbox.ts";
import { toPlain } from "./plain-error.ts";
import { ServedEngine } from "./served-engine.ts";
import { Heartbeat } from "./shared-lease.ts";

const { source, maxBlockedMs, accepted, heartbeat } = workerData as ThreadData;

async function engineOfModule(url: string): Promise<Engine> {
  let exported: { readonly default?: unknown };
  try {
    exported = (await import(/* webpackIgnore: true */ url)) as typeof exported;
  } catch (error) {
    throw new ConfigError(`the lock thread could not load ${url}: ${String(error)}`, { cause: error });
  }
  // A module that was compiled to CommonJS has its default export one step further in.
  const candidates = [exported.default, (exported.default as typeof exported | undefined)?.default] as Engine[];
  const engine = candidates.find((each) => typeof each?.request === "function");
  if (engine !== undefined) return engine;
  throw new ConfigError(`${url} must export an engine as its default, for example: export default redis({ client })`);
}

async function loadEngine(): Promise<Engine> {
  const loaded = await (source.startsWith("file:") ? engineOfModule(source) : engineForUrl(source));
  for (const check of accepted) loaded.accepted?.add(check);
  return loaded;
}

// oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread's port has no origin
const post = (messages: readonly FromThread[]): void => parentPort?.postMessage(messages);
// Node emits a warning on the next tick. It must precede the result of its call, after which this thread may be
// terminated.
const answers = new Outbox<FromThread>((messages) => nextTick(() => post(messages)));
const send = (message: FromThread): void => answers.send(message);

// The main thread prints warnings and has the application's listeners. Node's own listener here would print them twice.
process.removeAllListeners("warning");
process.on("warning", ({ name, message, code, detail }: Error & Partial<Warning>) =>
  post([["warning", 0, message, { type: name, code, detail }]]),
);

const engine = new ServedEngine({
  loadEngine,
  heartbeat: new Heartbeat(heartbeat),
  maxBlockedMs,
  send,
});

function answer([call, operation, ...parameters]: ToThread): void {
  const method = engine[operation] as (...parameters: unknown[]) => Promise<unknown>;
  method.apply(engine, parameters).then(
    (value) => {
      engine.reportTraits();
      send(["answer", call, value]);
    },
    (error: unknown) => send(["failure", call, toPlain(error)]),
  );
}

parentPort?.on("message", (messages: readonly ToThread[]) => messages.forEach(answer));
