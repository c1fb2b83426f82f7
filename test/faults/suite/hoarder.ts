/**
 * An additional client that acquires thousands of locks and is then killed, so that the engine must free all of them at
 * once.
 */
import { fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import type { EngineSpec, FaultKind } from "./deployment.ts";

export interface HoarderMessage {
  readonly spec: EngineSpec;
  readonly names: readonly string[];
}

/**
 * Long `names` reach a server's limits sooner. The client is killed after `forMs`, with the locks that it holds by
 * then.
 */
export function hoarderKilled(spec: EngineSpec, names: readonly string[]): FaultKind {
  return {
    name: "clients with thousands of locks killed",
    async run(forMs) {
      const child = fork(join(import.meta.dirname, "hoarder-program.ts"), { serialization: "advanced" });
      const killNow = (): void => void child.kill("SIGKILL");
      process.on("exit", killNow);
      const exited = once(child, "exit");
      child.send({ spec, names } satisfies HoarderMessage);
      const late = setTimeout(killNow, ACQUIRE_TIMEOUT_MS);
      // It prints a line when it holds all of them.
      await Promise.race([once(child, "message"), exited]);
      clearTimeout(late);
      setTimeout(killNow, forMs);
      await exited;
      process.off("exit", killNow);
    },
  };
}

const ACQUIRE_TIMEOUT_MS = 20_000;
