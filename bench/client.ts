/** The benchmark's side of client-program.ts. */
import type { Library, Settings } from "./libraries/library.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import type { ManyNamesSample, Sample } from "./sample.ts";

export interface Load {
  readonly url: string;
  readonly name: string;
  readonly holdMs: number;
  readonly settings: Settings;
}

export interface Spread {
  /** Concurrent callers in one process. */
  readonly callers: number;
  /** Each call locks one of this many names, at random. With zero, it locks a new name. */
  readonly names: number;
  /** Equal seeds select the same sequence of names. */
  readonly seed: string;
}

export async function startClients(engine: string, library: Library, count: number): Promise<Program[]> {
  const command = (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name);
  return Array.from({ length: count }, () => startProgram(command));
}

export function send(program: Program, verb: "run" | "acquire" | "release", load: Load, ms = 0): Promise<Sample> {
  return program.ask<Sample>(verb, load.url, load.name, ms, load.holdMs, JSON.stringify(load.settings));
}

export function sendManyNames(program: Program, load: Load, spread: Spread, ms: number): Promise<ManyNamesSample> {
  const { url, name, holdMs, settings } = load;
  return program.ask<ManyNamesSample>(
    "many-names",
    url,
    name,
    ms,
    holdMs,
    JSON.stringify(settings),
    spread.callers,
    spread.names,
    spread.seed,
  );
}

/** Runs `load` for at least `ms`, until the program kills itself in `state`. Resolves to the monotonic time of its death. */
export function crash(program: Program, state: "waiting" | "holding", load: Load, ms: number): Promise<number> {
  return program.ask<number>(`crash-${state}`, load.url, load.name, ms, load.holdMs, JSON.stringify(load.settings));
}

/** The default settings, and for Holdfast also a 10 s lease, which recovers sooner and can save a round trip per handoff. */
export function withShortLease(engine: string, library: Library): Settings[] {
  return library.kind === "holdfast" && /^(redis|postgres|mysql)/.test(engine) ? [{}, { ttlMs: 10_000 }] : [{}];
}

export function titleOf({ name }: Library, { ttlMs, pollMs, connections, autoPipelining }: Settings): string {
  if (ttlMs !== undefined) return `${name}, ${ttlMs / 1_000} s lease`;
  const parts = [name];
  if (pollMs !== undefined) parts.push(`${pollMs} ms polls`);
  if (connections !== undefined) parts.push(`pool of ${connections}`);
  if (autoPipelining) parts.push("pipelined");
  return parts.join(", ");
}
