/** The benchmark's side of client-program.ts. */
import type { Sample } from "./client-program.ts";
import type { Library, Settings } from "./libraries/library.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";

export interface Load {
  readonly url: string;
  readonly name: string;
  /** Each worker reuses a name of its own, takes a new name for every cycle, or shares `name` with all others. */
  readonly names: "own" | "new" | "shared";
  readonly workers: number;
  readonly holdMs: number;
  readonly settings: Settings;
}

export async function startClients(engine: string, library: Library, count: number): Promise<Program[]> {
  const command = (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name);
  return Array.from({ length: count }, () => startProgram(command));
}

export function send(program: Program, verb: "run" | "block" | "unblock", load: Load, ms = 0): Promise<Sample> {
  const { url, name, holdMs, workers, names, settings } = load;
  return program.ask<Sample>(verb, url, name, ms, holdMs, workers, names, JSON.stringify(settings));
}
