/** The realistic workload: eight processes contend for one name over a 1 ms network and hold it for 5 ms. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Sample } from "./client-program.ts";
import { interleave, mean, median, percentile, ratio, rounded, type Table } from "./harness.ts";
import { PREVIOUS } from "./libraries/index.ts";
import type { Library } from "./libraries/library.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import type { Store } from "./store.ts";

const PROCESSES = 8;
const HOLD_MS = 5;
const WARM_UP_MS = 1_500;
const ROUNDS = 2;
const ROUND_MS = 1_000;
const FINAL_ROUNDS = 11;
const FINAL_ROUND_MS = 500;
const TUNED_POLL_MS = 1;
/** Three keep-alive intervals of a Holdfast waiter. */
const KEEP_ALIVE_WINDOW_MS = 10_000;

interface Fleet {
  readonly library: Library;
  readonly programs: readonly Program[];
  readonly lockName: string;
  /** Zero selects the library's default. */
  readonly pollMs: number;
}

interface Round {
  readonly rate: number;
  readonly waits: number[];
  readonly cpuMs: number;
}

export async function contended(engine: string, libraries: readonly Library[], store: Store): Promise<Table[]> {
  const fleets: Fleet[] = [];
  for (const library of libraries.filter(({ kind }) => kind !== "baseline")) {
    const command = (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name);
    const programs = Array.from({ length: PROCESSES }, () => startProgram(command));
    // Without latency or a critical section, so that the code for waiting runs often enough to be compiled.
    const warmUp = ["run", store.url, `warm${fleets.length}`] as const;
    await Promise.all(programs.map((program) => program.ask(...warmUp, 0, 0, 1, TUNED_POLL_MS)));
    await Promise.all(programs.map((program) => program.ask(...warmUp, WARM_UP_MS, 0, 1, TUNED_POLL_MS)));
    for (const pollMs of library.polls ? [0, TUNED_POLL_MS] : [0]) {
      const lockName = `contended${fleets.length}`;
      // Connects through the relay.
      await Promise.all(
        programs.map((program, n) => program.ask("run", store.distantUrl, `${lockName}w${n}`, 100, 0, 1, pollMs)),
      );
      fleets.push({ library, programs, lockName, pollMs });
    }
  }
  const results = await interleave(fleets, ROUNDS, (fleet) => round(fleet, store, ROUND_MS));
  const final = await headToHead(fleets, results, store);
  const hasServer = store.distantUrl !== store.url;
  const table = [
    ["Contended", "Cycles/s", "p50 wait, ms", "p99 wait, ms", "Server CPU, ms/cycle", "Commands/s per waiter"],
  ];
  let defaultRate = 0;
  for (const [index, fleet] of fleets.entries()) {
    const rounds = results[index] ?? [];
    const waits = rounds.flatMap((each) => each.waits);
    const commands = hasServer ? await commandsPerWaiter(fleet, store) : NaN;
    if (fleet.pollMs === 0) defaultRate = commands;
    else if (commands < 1.5 * defaultRate) throw new Error(`${fleet.library.name} ignores its polling interval`);
    const figures = [
      mean(rounds.map(rateOf)),
      median(waits),
      percentile(waits, 0.99),
      mean(rounds.map(({ cpuMs }) => cpuMs)),
      commands,
    ];
    table.push([titleOf(fleet), ...figures.map(rounded)]);
  }
  for (const program of fleets.flatMap(({ programs }) => programs)) program.stop();
  return [hasServer ? table : table.map((row) => row.slice(0, 4)), final];
}

const titleOf = ({ library, pollMs }: Fleet): string => library.name + (pollMs === 0 ? "" : ", tuned");
const rateOf = ({ rate }: Round): number => rate;
const p99Of = ({ waits }: Round): number => percentile(waits, 0.99);

/** Measures the leading peers again. The best of many noisy results overstates its library, so those results only select. */
async function headToHead(fleets: readonly Fleet[], results: readonly Round[][], store: Store): Promise<Table> {
  const lowest = (score: (each: Round) => number): Fleet[] =>
    fleets
      .map((fleet, index) => ({ fleet, score: mean(results[index]?.map(score) ?? []) }))
      .filter(({ fleet }) => fleet.library.kind === "peer")
      .sort((left, right) => left.score - right.score)
      .slice(0, 1)
      .map(({ fleet }) => fleet);
  const releases = fleets.filter(({ library }) => library.kind === "holdfast" || library.name === PREVIOUS);
  const finalists = [...new Set([...releases, ...lowest((each) => -each.rate), ...lowest(p99Of)])];
  const [ours = [], ...theirs] = await interleave(finalists, FINAL_ROUNDS, (each) =>
    round(each, store, FINAL_ROUND_MS),
  );
  return [
    ["Contended, ratio to", "Throughput", "p99 wait"],
    ...finalists
      .slice(1)
      .map((fleet, index) => [
        titleOf(fleet),
        ...[rateOf, p99Of].map((figure) => ratio(ours.map(figure), theirs[index]?.map(figure) ?? [])),
      ]),
  ];
}

async function round({ library, programs, lockName, pollMs }: Fleet, store: Store, lengthMs: number): Promise<Round> {
  const cpuBeforeMs = store.cpuMs();
  const samples = await Promise.all(
    programs.map((each) => each.ask<Sample>("run", store.distantUrl, lockName, lengthMs, HOLD_MS, 1, pollMs)),
  );
  const holds = samples.flatMap((sample) => sample.holds).sort((left, right) => left[1] - right[1]);
  if (holds.some(([, granted], index) => granted < (holds[index - 1]?.[2] ?? 0)))
    throw new Error(`${library.name} had two holders`);
  // The slow drain of polling waiters after the round does not count against their throughput.
  const offsets = holds.map(([, granted]) => granted - (holds[0]?.[1] ?? 0)).filter((ms) => ms < lengthMs);
  return {
    rate: ((offsets.length - 1) * 1_000) / (offsets.at(-1) ?? NaN),
    waits: holds.map(([requested, granted]) => granted - requested),
    cpuMs: (store.cpuMs() - cpuBeforeMs) / holds.length,
  };
}

/** The server's command rate while the lock stays held. This also verifies that a peer's polling interval took effect. */
async function commandsPerWaiter(
  { library, programs: [program], lockName, pollMs }: Fleet,
  store: Store,
): Promise<number> {
  if (program === undefined || library.command !== undefined || library.kind === "variant") return NaN;
  const [waiters, windowMs] =
    library.kind === "holdfast" ? [100, KEEP_ALIVE_WINDOW_MS] : [1, pollMs === 0 ? 1_000 : 300];
  await program.ask("block", store.distantUrl, lockName, 0, 0, waiters, pollMs);
  await sleep(windowMs / 10);
  const [before, startMs] = [await store.commands(), performance.now()];
  await sleep(windowMs);
  const rate = (((await store.commands()) - before) * 1_000) / (performance.now() - startMs);
  await program.ask("unblock", store.distantUrl, lockName, 0, 0, 0, pollMs);
  return rate / waiters;
}
