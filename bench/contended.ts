/** Eight processes contend for one name over the network, and hold it for 5 ms. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Load, send, startClients, titleOf, withShortLease } from "./client.ts";
import { type Round, roundOf } from "./contention-round.ts";
import { difference, relative } from "./control.ts";
import { IS_SMOKE, rounds, size, warmUpMs } from "./effort.ts";
import { interleave, median, percentile, ratio, rounded } from "./harness.ts";
import type { Library } from "./libraries/library.ts";
import { leadersOf, pollingOf } from "./peer-selection.ts";
import type { Program } from "./program.ts";
import type { Contender, Measured } from "./results.ts";
import type { Store } from "./store.ts";

const PROCESSES = IS_SMOKE ? 2 : 8;
const HOLD_MS = 5;
const WARM_UP_MS = 2_000;
const SELECTION_ROUND_MS = 1_000;
const ROUND_MS = 5_000;
const RECONNECT_MS = 150;
const ROUNDS = 5;
const POLL_CHECK_MS = 200;

/** One configuration of a library, and its rounds. */
interface Fleet {
  readonly library: Library;
  readonly programs: readonly Program[];
  readonly load: Load;
  results: readonly Round[];
}

const ratesOf = (fleet?: Fleet): number[] => fleet?.results.map(({ rate }) => rate) ?? [];
const waitsOf = (fleet?: Fleet): number[] => fleet?.results.flatMap(({ waits }) => waits) ?? [];
const nameOf = ({ library, load }: Fleet): string => titleOf(library, load.settings);

export async function contended(engine: string, libraries: readonly Library[], store: Store): Promise<Measured> {
  const fleets: Fleet[] = [];
  for (const library of libraries.filter(({ kind }) => kind !== "variant"))
    fleets.push(...(await startFleets(engine, library, store)));
  const ofKind = (kind: Library["kind"]): Fleet[] => fleets.filter(({ library }) => library.kind === kind);
  const peers = await selectPeers(ofKind("peer"));
  const finalists = [...ofKind("holdfast"), ...ofKind("control"), ...peers, ...ofKind("reference")];
  for (const { programs } of fleets)
    if (!finalists.some((each) => each.programs === programs)) for (const program of programs) program.stop();
  // Without a critical section, so that the code for waiting runs often enough to be compiled.
  for (const { programs, load } of finalists)
    await Promise.all(programs.map((each) => send(each, "run", { ...load, holdMs: 0 }, warmUpMs(WARM_UP_MS))));
  await measure(finalists, rounds(ROUNDS), size(ROUND_MS));
  for (const program of finalists.flatMap(({ programs }) => programs)) program.stop();

  const [[first], [control]] = [ofKind("holdfast"), ofKind("control")];
  const ratios = ofKind("holdfast").flatMap((own) =>
    peers.map((peer) => [
      `${nameOf(own)} ÷ ${nameOf(peer)}`,
      ratio(ratesOf(own), ratesOf(peer)),
      (percentile(waitsOf(own), 0.99) / percentile(waitsOf(peer), 0.99)).toFixed(2),
    ]),
  );
  return {
    contenders: finalists.map(summaryOf),
    tables: { ratios: [["Ratio", "Throughput", "p99 wait"], ...ratios] },
    control: {
      throughput: difference(ratesOf(first), ratesOf(control)),
      "median wait": relative(median(waitsOf(first)), median(waitsOf(control))),
    },
  };
}

async function startFleets(engine: string, library: Library, store: Store): Promise<Fleet[]> {
  const fleets: Fleet[] = [];
  for (const settings of [...withShortLease(engine, library), ...pollingOf(library)]) {
    // Each Holdfast configuration has its own processes, so that the first has run exactly as much as the control.
    const programs = (library.polls && fleets[0]?.programs) || (await startClients(engine, library, PROCESSES));
    const name = crypto.randomUUID();
    const load = { url: store.distantUrl, name, holdMs: HOLD_MS, settings: { renews: true, ...settings } };
    // Connects one process at a time, because each may create tables.
    for (const program of programs) await send(program, "run", load);
    fleets.push({ library, programs, load, results: [] });
  }
  if (library.polls && store.distantUrl !== store.url && !IS_SMOKE) {
    const [frequent, rare] = [await countPolls(fleets[1], store), await countPolls(fleets.at(-1), store)];
    if (!(frequent > rare)) throw new Error(`${library.name} ignores its polling interval`);
  }
  return fleets;
}

/** The commands that the server receives while one process holds the lock and another waits. */
async function countPolls(fleet: Fleet | undefined, store: Store): Promise<number> {
  const [holder, waiter] = fleet?.programs ?? [];
  if (fleet === undefined || holder === undefined || waiter === undefined) return NaN;
  await send(holder, "acquire", fleet.load);
  const before = await store.commands();
  const waiting = send(waiter, "run", fleet.load);
  await sleep(POLL_CHECK_MS);
  const count = (await store.commands()) - before;
  await Promise.all([waiting, send(holder, "release", fleet.load)]);
  return count;
}

/** Returns the configuration with the highest throughput and the one with the shortest waits. */
async function selectPeers(peers: readonly Fleet[]): Promise<Fleet[]> {
  let leaders = [...peers];
  if (leaders.length <= 2) return leaders;
  for (const count of [3, 1]) {
    await measure(leaders, rounds(count === 1 ? 2 : 1), size(SELECTION_ROUND_MS));
    leaders = leadersOf(leaders, count);
  }
  return leaders;
}

async function measure(fleets: readonly Fleet[], count: number, ms: number): Promise<void> {
  const measured = await interleave(fleets, count, async (fleet) => {
    // Pools close their idle connections between rounds, and reconnecting would decide the p99. A poller connects without
    // contention, which would make it sleep.
    const nameFor = ({ pid }: Program): string => fleet.load.name + (fleet.library.polls ? pid : "");
    await Promise.all(
      fleet.programs.map((each) => send(each, "run", { ...fleet.load, name: nameFor(each) }, size(RECONNECT_MS))),
    );
    const samples = await Promise.all(fleet.programs.map((program) => send(program, "run", fleet.load, ms)));
    try {
      return roundOf(samples, ms);
    } catch (cause) {
      throw new Error(`${nameOf(fleet)} failed`, { cause });
    }
  });
  for (const [index, fleet] of fleets.entries()) fleet.results = measured[index] ?? [];
}

function summaryOf(fleet: Fleet): Contender {
  const figure = (value: number): number => Number(rounded(value).replaceAll(",", ""));
  const waits = waitsOf(fleet);
  const at = (fraction: number): number => figure(percentile(waits, fraction));
  return {
    name: nameOf(fleet),
    kind: fleet.library.kind,
    rate: figure(median(ratesOf(fleet))),
    changeRate: figure(median(fleet.results.map(({ changeRate }) => changeRate))),
    waits: waits.length,
    waitMs: { p10: at(0.1), p50: at(0.5), p90: at(0.9), p99: at(0.99), max: at(1) },
  };
}
