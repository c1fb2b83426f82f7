/** The benchmark's side of client-program.ts. */
import type { Sample } from "./client-program.ts";
import type { Library, Settings } from "./libraries/library.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";

export interface Load {
  readonly url: string;
  readonly name: string;
  readonly holdMs: number;
  readonly settings: Settings;
}

export async function startClients(engine: string, library: Library, count: number): Promise<Program[]> {
  const command = (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name);
  return Array.from({ length: count }, () => startProgram(command));
}

export function send(program: Program, verb: "run" | "acquire" | "release", load: Load, ms = 0): Promise<Sample> {
  return program.ask<Sample>(verb, load.url, load.name, ms, load.holdMs, JSON.stringify(load.settings));
}

/** Runs `load` for at least `ms`, until the program kills itself in `state`. Resolves to the monotonic time of its death. */
export function crash(program: Program, state: "waiting" | "holding", load: Load, ms: number): Promise<number> {
  return program.ask<number>(`crash-${state}`, load.url, load.name, ms, load.holdMs, JSON.stringify(load.settings));
}

/** The default settings, and for Holdfast also a 10 s lease where that saves a round trip per handoff. */
export function withShortLease(engine: string, library: Library): Settings[] {
  return library.kind === "holdfast" && /^(redis|postgres|mysql)/.test(engine) ? [{}, { ttlMs: 10_000 }] : [{}];
}

export function titleOf({ name }: Library, { ttlMs, pollMs }: Settings): string {
  if (ttlMs !== undefined) return `${name}, ${ttlMs / 1_000} s lease`;
  return pollMs === undefined ? name : `${name}, ${pollMs} ms polls`;
}
