/** The realistic workload: eight processes contend for one name over a 1 ms network and hold it for 5 ms. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Sample } from "./client-program.ts";
import { interleave, median, percentile, rounded, type Table } from "./harness.ts";
import type { Library } from "./libraries/library.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import type { Store } from "./store.ts";

const PROCESSES = 8;
const HOLD_MS = 5;
const ROUNDS = 3;
const ROUND_MS = 1_000;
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

export async function contended(engine: string, libraries: readonly Library[], store: Store): Promise<Table> {
  const fleets: Fleet[] = [];
  for (const library of libraries.filter(({ kind }) => kind !== "baseline")) {
    const command = (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name);
    const programs = Array.from({ length: PROCESSES }, () => startProgram(command));
    for (const pollMs of library.polls ? [0, TUNED_POLL_MS] : [0]) {
      const lockName = `contended${fleets.length}`;
      // Connects and warms up on separate names, because a contended round can leave a polling client with a single cycle.
      await Promise.all(
        programs.map((program, n) => program.ask("run", store.distantUrl, `${lockName}w${n}`, 300, 0, 1, pollMs)),
      );
      fleets.push({ library, programs, lockName, pollMs });
    }
  }
  const results = await interleave(fleets, ROUNDS, (fleet) => round(fleet, store));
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
      median(rounds.map(({ rate }) => rate)),
      median(waits),
      percentile(waits, 0.99),
      median(rounds.map(({ cpuMs }) => cpuMs)),
      commands,
    ];
    table.push([fleet.library.name + (fleet.pollMs === 0 ? "" : ", tuned"), ...figures.map(rounded)]);
  }
  for (const program of fleets.flatMap(({ programs }) => programs)) program.stop();
  return hasServer ? table : table.map((row) => row.slice(0, 4));
}

async function round(
  { library, programs, lockName, pollMs }: Fleet,
  store: Store,
): Promise<{ rate: number; waits: number[]; cpuMs: number }> {
  const cpuBeforeMs = store.cpuMs();
  const samples = await Promise.all(
    programs.map((each) => each.ask<Sample>("run", store.distantUrl, lockName, ROUND_MS, HOLD_MS, 1, pollMs)),
  );
  const holds = samples.flatMap((sample) => sample.holds).sort((left, right) => left[1] - right[1]);
  if (holds.some(([, granted], index) => granted < (holds[index - 1]?.[2] ?? 0)))
    throw new Error(`${library.name} had two holders`);
  // The slow drain of polling waiters after the round does not count against their throughput.
  const endMs = (holds[0]?.[1] ?? 0) + ROUND_MS;
  return {
    rate: (holds.filter(([, granted]) => granted < endMs).length * 1_000) / ROUND_MS,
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
