/** The entry point of a peer process. It receives commands over IPC and exits with its parent. */
import { existsSync } from "node:fs";
import * as modules from "node:module";
import { connect, LockLostError, type LeaseOptions } from "../src/index.ts";
import { threaded } from "../src/thread/index.ts";
import { backendOpenedBy, type Records, recordsOf } from "./backend/access.ts";
import { PeerHands } from "./peer-hands.ts";
import { preload } from "./preload.ts";

export type Command = readonly [id: number, method: string, ...parameters: unknown[]];
export type Reply = readonly [id: number, result: unknown, error?: PeerFailure];
export interface PeerFailure {
  readonly name: string;
  readonly message: string;
  readonly code: unknown;
  readonly reason: unknown;
}

let hands: PeerHands | undefined;
let records: Records | undefined;

async function run(method: string, parameters: readonly unknown[]): Promise<unknown> {
  switch (method) {
    case "connect": {
      const [url, defaults, maxBlockedMs] = parameters as [string, LeaseOptions?, number?];
      preload(process.argv[2]);
      const engine = maxBlockedMs === undefined ? url : threaded(url, { maxBlockedMs });
      const backend = await backendOpenedBy(async () => (hands = new PeerHands(await connect(engine, defaults))));
      records = backend && recordsOf(backend);
      saveCompiledModules();
      return undefined;
    }
    case "read":
    case "swap":
      if (records === undefined) throw new Error("the subject's url must open a record backend, as its connect does");
      return await Reflect.apply(Reflect.get(records, method), records, parameters);
    case "detach":
      // The channel no longer keeps the process alive, so it exits when its work is done.
      setImmediate(() => process.channel?.unref?.());
      return undefined;
    default: {
      if (hands === undefined) throw new Error("the peer is not connected");
      const act = Reflect.get(hands, method) as (...parameters: unknown[]) => Promise<unknown>;
      return act.apply(hands, [...parameters]);
    }
  }
}

function failure(error: unknown): PeerFailure {
  const { name, message } = error instanceof Error ? error : new Error(String(error));
  const code: unknown = error instanceof Error && "code" in error ? error.code : undefined;
  return { name, message, code, reason: error instanceof LockLostError ? error.reason : undefined };
}

/**
 * Node saves its compile cache only at exit, and peers are killed, so each would compile every module again. Bun, Deno and
 * older Node versions lack this function.
 */
function saveCompiledModules(): void {
  (modules as { flushCompileCache?: () => void }).flushCompileCache?.();
}

/** Blocks the event loop until `file` exists. */
function blockUntil(file: string): void {
  const parent = process.ppid;
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (!existsSync(file)) {
    process.kill(parent, 0); // Throws, and so ends this process, if the parent is gone.
    Atomics.wait(cell, 0, 0, 20);
  }
}

process.on("message", ([id, method, ...parameters]: Command) => {
  if (method === "suspend") {
    process.send?.([id, undefined], undefined, undefined, () => blockUntil(String(parameters[0])));
    return;
  }
  const send = (reply: Reply): void => void (process.connected && process.send?.(reply));
  run(method, parameters).then(
    (result) => send([id, result]),
    (error: unknown) => send([id, undefined, failure(error)]),
  );
});
process.on("disconnect", () => process.exit());
