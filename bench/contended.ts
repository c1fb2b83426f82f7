/** Workers contend for one name over the network and hold it for 5 ms: in eight processes, and as many waiters in one. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Load, send, startClients } from "./client.ts";
import { IS_SMOKE, rounds, size, warmUpMs } from "./effort.ts";
import { interleave, mean, median, percentile, ratio, rounded, type Table } from "./harness.ts";
import type { Library, Settings } from "./libraries/library.ts";
import type { Program } from "./program.ts";
import { COLUMNS, ratioRow } from "./results.ts";
import type { Store } from "./store.ts";

const PROCESSES = IS_SMOKE ? 2 : 8;
const LOCAL_WAITERS = IS_SMOKE ? 5 : 50;
const HOLD_MS = 5;
const WARM_UP_MS = 500;
const ROUND_MS = IS_SMOKE ? 60 : 500;
const FINAL_ROUNDS = 5;
const LOCAL_FINAL_ROUNDS = 3;
const TUNED_POLL_MS = 1;
/** Many waiters in one process that poll every millisecond overload a SQL pool or five Redis nodes. */
const localPollsMs = (engine: string): number[] => (["redis", "sqlite"].includes(engine) ? [1, 10] : [10, 50]);
/** The longest lease that Redlock allows by default. */
const LONG_TTL_MS = 60_000;
/** One keep-alive interval of a Holdfast waiter. */
const KEEP_ALIVE_WINDOW_MS = 3_333;

interface Fleet {
  readonly library: Library;
  readonly programs: readonly Program[];
  readonly load: Load;
}

interface Round {
  readonly rate: number;
  readonly waits: number[];
  readonly cpuMs: number;
}

const rateOf = ({ rate }: Round): number => rate;
const p99Of = ({ waits }: Round): number => percentile(waits, 0.99);
const isRelease = ({ library, load }: Fleet): boolean =>
  (library.kind === "holdfast" || library.kind === "previous") && load.settings.ttlMs === undefined;

function titleOf({ library, load: { settings } }: Fleet): string {
  if (settings.ttlMs !== undefined) return `${library.name}, ${settings.ttlMs / 1_000} s lease`;
  return library.name + (settings.pollMs === undefined ? "" : `, ${settings.pollMs} ms polls`);
}

export async function contended(
  engine: string,
  libraries: readonly Library[],
  store: Store,
): Promise<Record<"contended" | "waiters", Table>> {
  const [spread, local]: [Fleet[], Fleet[]] = [[], []];
  const loadOf = (workers: number, settings: Settings): Load => ({
    url: store.distantUrl,
    name: `contended${spread.length + local.length}`,
    names: "shared",
    workers,
    holdMs: HOLD_MS,
    settings: { renews: true, ...settings },
  });
  for (const library of libraries.filter(({ kind }) => kind !== "baseline" && kind !== "variant")) {
    const programs = await startClients(engine, library, PROCESSES);
    // Without latency or a critical section, so that the code for waiting runs often enough to be compiled.
    const warmUp = { ...loadOf(1, { pollMs: TUNED_POLL_MS }), url: store.url, holdMs: 0 };
    // One process first, because it may create tables.
    for (const first of programs.slice(0, 1)) await send(first, "run", warmUp);
    for (const ms of [0, warmUpMs(WARM_UP_MS)])
      await Promise.all(programs.map((each) => send(each, "run", warmUp, ms)));

    const variants: Settings[] = [{}];
    if (library.polls) variants.push({ pollMs: TUNED_POLL_MS });
    if (library.kind === "holdfast") variants.push({ ttlMs: LONG_TTL_MS });
    for (const settings of variants) spread.push({ library, programs, load: loadOf(1, settings) });
    if (library.command !== undefined) continue;
    const pipelines = library.usesIoredis === true;
    for (const settings of library.polls ? localPollsMs(engine).map((pollMs) => ({ pollMs, pipelines })) : [{}])
      local.push({ library, programs: programs.slice(0, 1), load: loadOf(LOCAL_WAITERS, settings) });
  }
  // Connects through the relay, on names that nobody else wants.
  for (const { programs, load } of [...spread, ...local]) {
    const own = (n: number): Load => ({ ...load, name: `${load.name}w${n}`, names: "own", holdMs: 0 });
    await Promise.all(programs.map((program, n) => send(program, "run", own(n), warmUpMs(30))));
  }

  const tables = {
    contended: await compare("Eight processes", spread, store, FINAL_ROUNDS),
    waiters: await compare("50 waiters in one process", local, store, LOCAL_FINAL_ROUNDS),
  };
  if (store.distantUrl !== store.url) {
    const cells = ["Commands/s per waiter", ...(await commandRates(spread, store)).map(rounded)];
    for (const [index, row] of tables.contended.entries()) row.push(cells[index] ?? "");
  }
  for (const program of spread.flatMap(({ programs }) => programs)) program.stop();
  return tables;
}

/** One round selects the leading peers. The best of many noisy results overstates its library, so they are measured again. */
async function compare(title: string, fleets: readonly Fleet[], store: Store, finalRounds: number): Promise<Table> {
  const results = new Map<Fleet, Round[]>();
  const measure = async (chosen: readonly Fleet[], count: number): Promise<void> => {
    const measured = await interleave(chosen, count, (fleet) => round(fleet, store));
    for (const [index, fleet] of chosen.entries()) results.set(fleet, measured[index] ?? []);
  };
  const figures = (fleet: Fleet | undefined, figure: (each: Round) => number): number[] =>
    (fleet && results.get(fleet))?.map(figure) ?? [];
  const ranked = (among: readonly Fleet[], figure: (each: Round) => number): Fleet[] =>
    among
      .filter(({ library }) => library.kind === "peer")
      .sort((a, b) => (median(figures(a, figure)) - median(figures(b, figure))) * (figure === rateOf ? -1 : 1));

  const releases = fleets.filter(isRelease);
  await measure(
    fleets.filter((fleet) => !isRelease(fleet)),
    1,
  );
  const leaders = new Set([...ranked(fleets, rateOf).slice(0, 2), ...ranked(fleets, p99Of).slice(0, 1)]);
  await measure([...releases, ...leaders], rounds(finalRounds));

  const toBestPeer = (release: Fleet, figure: (each: Round) => number): string =>
    ratio(figures(release, figure), figures(ranked([...leaders], figure)[0], figure));
  const table = [
    [title, COLUMNS.throughput, "p50 wait, ms", COLUMNS.p99, "Server CPU, ms/cycle"],
    ...fleets.map((fleet) => {
      const waits = results.get(fleet)?.flatMap((each) => each.waits) ?? [];
      const cpuMs = mean(figures(fleet, (each) => each.cpuMs));
      const cells = [median(figures(fleet, rateOf)), median(waits), percentile(waits, 0.99), cpuMs];
      return [titleOf(fleet), ...cells.map(rounded)];
    }),
    ...(leaders.size === 0 ? [] : releases).map((release) => [
      ratioRow(release.library.name),
      toBestPeer(release, rateOf),
      "",
      toBestPeer(release, p99Of),
      "",
    ]),
  ];
  return store.distantUrl === store.url ? table.map((row) => row.slice(0, -1)) : table;
}

async function round({ library, programs, load }: Fleet, store: Store): Promise<Round> {
  const cpuBeforeMs = store.cpuMs();
  const samples = await Promise.all(programs.map((program) => send(program, "run", load, ROUND_MS)));
  const holds = samples.flatMap((sample) => sample.holds).sort((left, right) => left[1] - right[1]);
  if (holds.some(([, granted], index) => granted < (holds[index - 1]?.[2] ?? 0)))
    throw new Error(`${library.name} had two holders`);
  // The slow drain of polling waiters after the round does not count against their throughput.
  const offsets = holds
    .filter(([, granted, released]) => released - granted > HOLD_MS / 2)
    .map(([, granted]) => granted - (holds[0]?.[1] ?? 0))
    .filter((ms) => ms < ROUND_MS);
  return {
    rate:
      offsets.length > 1
        ? ((offsets.length - 1) * 1_000) / (offsets.at(-1) ?? NaN)
        : (offsets.length * 1_000) / ROUND_MS,
    waits: holds.map(([requested, granted]) => granted - requested),
    cpuMs: (store.cpuMs() - cpuBeforeMs) / holds.length,
  };
}

/** Also verifies that each peer's polling interval took effect. */
async function commandRates(fleets: readonly Fleet[], store: Store): Promise<number[]> {
  const rates: number[] = [];
  for (const fleet of fleets) {
    const rate = await commandsPerWaiter(fleet, store);
    if (!IS_SMOKE && fleet.load.settings.pollMs !== undefined && rate <= (rates.at(-1) ?? 0))
      throw new Error(`${fleet.library.name} ignores its polling interval`);
    rates.push(rate);
  }
  return rates;
}

/** The server's command rate while the lock stays held. */
async function commandsPerWaiter({ library, programs: [program], load }: Fleet, store: Store): Promise<number> {
  const isSkipped = library.command !== undefined || library.kind === "previous" || load.settings.ttlMs !== undefined;
  if (program === undefined || isSkipped) return NaN;
  const [workers, windowMs] =
    library.kind === "holdfast" ? [100, KEEP_ALIVE_WINDOW_MS] : [1, load.settings.pollMs === undefined ? 1_000 : 200];
  await send(program, "block", { ...load, workers: size(workers) });
  await sleep(size(windowMs / 5));
  const [before, startMs] = [await store.commands(), performance.now()];
  await sleep(size(windowMs));
  const rate = (((await store.commands()) - before) * 1_000) / (performance.now() - startMs);
  await send(program, "unblock", load);
  return rate / size(workers);
}
