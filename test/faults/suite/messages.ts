/** The messages between the controller and a client process. */
import type { EngineSpec } from "./deployment.ts";
import type { WorkerSetting } from "./actor.ts";

export interface ClientConfig {
  readonly name: string;
  readonly historyPath: string;
  /** Unexpected errors are written there at once, because a kill may follow. */
  readonly troublePath: string;
  readonly spec: EngineSpec;
  readonly setting: WorkerSetting;
}

/** A command to answer, or the answer of the register. */
export type ToClient =
  | readonly [kind: "call", id: number, method: string, ...parameters: unknown[]]
  | readonly [kind: "wrote", id: number, taken: boolean];

/** A regular report, an answer, or a write for the register. */
export type FromClient =
  | readonly [kind: "status", waitingSinceMs: number, newRequests: number]
  | readonly [kind: "answer", id: number, result: unknown, error?: string]
  | readonly [kind: "write", id: number, resource: string, token: bigint, write: string];
