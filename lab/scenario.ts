/** What a scenario consists of. */
import type { SimulatedProcess, World } from "../engine-kit/simulation/world.ts";
import type { Lock } from "./addition.ts";
import type { Limits } from "./judgement.ts";
import type { Recording } from "./recording.ts";
import type { Fault, Run } from "./run.ts";

/** What the reader can change. A setting whose name ends in "Ms" is a time, every other one a whole number. */
export interface Range {
  readonly least: number;
  readonly most: number;
  readonly step: number;
  readonly normal: number;
}

/** Adds one to the counter. */
export interface PlannedClient {
  readonly name: string;
  /** When it asks for the lock. */
  readonly atMs: number;
  /** How long it works between reading the counter and writing it. */
  readonly workMs: number;
}

export interface Plan {
  readonly clients: readonly PlannedClient[];
  readonly faults: readonly Fault[];
  /** Whoever has no answer by then is taken to wait for ever. Default 30,000. */
  readonly untilMs?: number;
}

/** The servers of a run, and the way to them. */
export interface Servers {
  /** Connects a client: it takes no part in the problem before time 0. */
  lockFor(process: SimulatedProcess): Promise<Lock>;
  /** A fault of a server, or of the way to one. */
  disturb?(fault: Fault): void;
  /** Processes besides the clients, which may crash too. */
  readonly monitors?: readonly SimulatedProcess[];
}

export interface Scenario<Name extends string = string> {
  readonly id: string;
  readonly servers: "mysql" | "redis" | "redlock" | "zookeeper";
  readonly settings: Readonly<Record<Name, Range>>;
  /** The naive lock, shown as it runs: a file in `lab/naive/`. */
  readonly source: string;
  /** Drawn from a world of its own, so that both locks meet the same. */
  plan(dice: World, settings: Readonly<Record<Name, number>>): Plan;
  /** Default: none besides exclusion, and an answer for everybody. */
  limits?(settings: Readonly<Record<Name, number>>): Limits;
  setUp(lock: Run["lock"], recording: Recording, settings: Readonly<Record<Name, number>>): Servers;
}

export type Settings = Readonly<Record<string, number>>;

export function normalSettings({ settings }: Scenario): Settings {
  return Object.fromEntries(Object.entries(settings).map(([name, { normal }]) => [name, normal]));
}

/** A, B, C … */
export function clientName(index: number): string {
  return String.fromCharCode(65 + index);
}
