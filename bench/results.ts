/** The saved results: one JSON file per section, from which page.ts generates the documentation. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Table } from "./harness.ts";

export const RESULTS_DIRECTORY: string = join(import.meta.dirname, "results");

/** In the order in which they run, with the seconds that each is expected to take on two cores. */
export const SECTIONS: Readonly<Record<string, number>> = {
  "cold-start": 15,
  "round-trips": 35,
  redis: 125,
  redlock: 100,
  postgres: 90,
  mysql: 80,
  zookeeper: 50,
  sqlite: 45,
  memory: 10,
  scale: 70,
  isolation: 55,
  costs: 55,
};

/** The columns that the summary quotes. The page replaces `{rtt}` with the section's measured round trip. */
export const COLUMNS = {
  reused: "One name",
  distant: "{rtt}",
  holding: "{rtt}, 2 ms holds",
  throughput: "Cycles/s",
  p99: "p99 wait, ms",
  coldCpu: "CPU, ms",
  bundle: "Bundle, kB",
} as const;

/** The rows that the summary quotes. */
export const ROWS = { firstLock: "First lock", localHandoff: "Handoff between ten waiters of one client" } as const;

export const ratioRow = (release: string): string => `**${release} ÷ best peer**`;
export const previousRow = (title: string): string => `${title}, previous release`;

export interface Measured {
  readonly tables: Readonly<Record<string, Table>>;
  /** The measured round trip through the relay. */
  readonly roundTripMs?: number;
}

export interface Result extends Measured {
  /** The date, the machine and the versions. */
  readonly environment: Readonly<Record<string, string>>;
  /** The duration and the CPU steal. */
  readonly note: string;
}

export function saveResult(directory: string, section: string, result: Result): void {
  mkdirSync(directory, { recursive: true });
  // One line per table row.
  const text = JSON.stringify(result, null, 2).replaceAll(
    /\[\n\s+("[^]*?")\n\s+\]/g,
    (_, cells: string) => `[${cells.replaceAll(/\n\s+/g, " ")}]`,
  );
  writeFileSync(join(directory, `${section}.json`), `${text}\n`);
}

/** Omits the sections that have not been measured. */
export function readResults(directory: string): Map<string, Result> {
  const files = Object.keys(SECTIONS).map((section) => [section, join(directory, `${section}.json`)] as const);
  return new Map(
    files
      .filter(([, file]) => existsSync(file))
      .map(([section, file]) => [section, JSON.parse(readFileSync(file, "utf8")) as Result]),
  );
}
