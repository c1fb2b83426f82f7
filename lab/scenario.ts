/** The types that describe a scenario. */
import type { SimulatedProcess, World } from "../engine-kit/simulation/world.ts";
import type { Lock } from "./increment.ts";
import type { Limits } from "./checks.ts";
import type { Recording } from "./recording.ts";
import type { Fault, Run } from "./run.ts";

/** An adjustable setting. It is a duration if its name ends in "Ms", and an integer otherwise. */
export interface Range {
  readonly least: number;
  readonly most: number;
  readonly step: number;
  readonly normal: number;
}

/** One client's increment of the counter. */
export interface PlannedClient {
  readonly name: string;
  /** When the client requests the lock. */
  readonly atMs: number;
  /** How long it works between reading the counter and writing it. */
  readonly workMs: number;
}

export interface Plan {
  readonly clients: readonly PlannedClient[];
  readonly faults: readonly Fault[];
  /** A client without a result by this time counts as waiting forever. Default: 30,000. */
  readonly untilMs?: number;
}

/** The servers of a run and the network to them. */
export interface Servers {
  /** Connects a client, which stays idle until time 0. */
  lockFor(process: SimulatedProcess): Promise<Lock>;
  /** Injects a server or network fault. */
  disturb?(fault: Fault): void;
  /** Auxiliary processes, which can crash like clients. */
  readonly monitors?: readonly SimulatedProcess[];
}

export interface Scenario<Name extends string = string> {
  readonly id: string;
  readonly servers: "mysql" | "redis" | "redlock" | "zookeeper";
  readonly settings: Readonly<Record<Name, Range>>;
  /** The file in `lab/naive/` that implements the naive lock. The page shows its source. */
  readonly source: string;
  /** Uses a separate random source, so that both locks get the same values. */
  plan(random: World, settings: Readonly<Record<Name, number>>): Plan;
  /** By default, only mutual exclusion and a result for every client are required. */
  limits?(settings: Readonly<Record<Name, number>>): Limits;
  setUp(lock: Run["lock"], recording: Recording, settings: Readonly<Record<Name, number>>): Servers;
}

export type Settings = Readonly<Record<string, number>>;

export function defaultSettings({ settings }: Scenario): Settings {
  return Object.fromEntries(Object.entries(settings).map(([name, { normal }]) => [name, normal]));
}

/** A, B, C … */
export function clientName(index: number): string {
  return String.fromCharCode(65 + index);
}
