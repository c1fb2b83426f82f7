/** Starts, tunes and measures the processes of each library for the workloads with many names. */
import { type Load, send, startClients, titleOf } from "./client.ts";
import { difference } from "./control.ts";
import { rounds, size, warmUpMs } from "./effort.ts";
import { interleave } from "./harness.ts";
import type { Library, Settings } from "./libraries/library.ts";
import { type Demand, figuresOf, type ManyNamesRound, manyNamesRound, type Service } from "./many-names-round.ts";
import { scenarioTitle } from "./many-names-tables.ts";
import { byThroughput, leadersOf, pollingOf } from "./peer-selection.ts";
import { pin } from "./program.ts";
import type { Measured, Scenario } from "./results.ts";
import type { Store } from "./store.ts";

const HOLD_MS = 5;
const SELECTION_ROUND_MS = 200;
/** With two, noise can select a peer that is a quarter slower than the best. */
const SELECTION_ROUNDS = 5;
/** The interval of a polling peer while its library and its driver's settings are selected. */
const INITIAL_POLL_MS = 5;

/** One configuration of a library. */
export interface Fleet extends Service {
  readonly library: Library;
}

export interface MeasuredFleet extends Fleet {
  readonly results: readonly ManyNamesRound[];
}

/** The finalists of one scenario. The first two are Holdfast and its control. */
export interface Comparison extends Omit<Scenario, "contenders"> {
  readonly finalists: readonly MeasuredFleet[];
}

/** Without `settings`, a library starts with its most promising ones. */
export async function startFleets(
  engine: string,
  entrants: readonly { readonly library: Library; readonly settings?: Settings }[],
  store: Store,
  processes: number,
): Promise<Fleet[]> {
  const fleets: Fleet[] = [];
  for (const { library, settings = initialSettings(library, processes) } of entrants) {
    const load: Load = { url: store.distantUrl, name: `order${processes}-${fleets.length}`, holdMs: HOLD_MS, settings };
    fleets.push({ library, store, load, programs: await startClients(engine, library, processes) });
  }
  // Connects one process at a time, because each may create tables.
  for (const { programs, load } of fleets) for (const program of programs) await send(program, "run", load);
  return fleets;
}

function initialSettings(library: Library, processes: number): Settings {
  return { renews: true, ...(library.polls && { pollMs: INITIAL_POLL_MS }), ...library.tunings?.(processes)[0] };
}

/** Runs each of `demands` for `ms` per process, and then pins the processes. */
export async function warmUp(fleets: readonly Fleet[], demands: readonly Demand[], ms: number): Promise<void> {
  const programs = fleets.flatMap((fleet) => fleet.programs);
  // Concurrently and before pinning, so that the compiler has both cores.
  for (const demand of demands)
    await Promise.all(fleets.map((fleet) => manyNamesRound(fleet, demand, warmUpMs(ms * programs.length))));
  for (const { pid } of programs) pin(pid, "client");
}

export function stopFleets(fleets: readonly Fleet[]): void {
  for (const program of fleets.flatMap(({ programs }) => programs)) program.stop();
}

/**
 * Selects the fastest library and then its driver's fastest settings. If names collide, it then selects the polling interval with
 * the highest throughput and the one with the shortest waits. There is no time to try every combination.
 */
export async function selectPeers(peers: readonly Fleet[], demand: Demand): Promise<Fleet[]> {
  const trial = (fleets: readonly Fleet[]): Promise<MeasuredFleet[]> =>
    measure(fleets, demand, SELECTION_ROUNDS, SELECTION_ROUND_MS);
  const fastest = async (fleets: readonly Fleet[]): Promise<Fleet | undefined> =>
    fleets.length > 1 ? byThroughput(await trial(fleets))[0] : fleets[0];

  const peer = await fastest(peers);
  if (peer === undefined) throw new Error("a peer is missing");
  const tunings = peer.library.tunings?.(peer.programs.length) ?? [];
  const tuned =
    (await fastest(tunings.map((tuning) => withSettings(peer, { ...peer.load.settings, ...tuning })))) ?? peer;
  const { pollMs: _, ...defaultPolling } = tuned.load.settings;
  if (demand.names === 0) return [withSettings(tuned, defaultPolling)];
  const intervals = [{}, ...pollingOf(tuned.library)];
  return leadersOf(await trial(intervals.map((each) => withSettings(tuned, { ...defaultPolling, ...each }))), 1);
}

function withSettings(fleet: Fleet, settings: Settings): Fleet {
  return { ...fleet, load: { ...fleet.load, settings } };
}

export async function measure(
  fleets: readonly Fleet[],
  demand: Demand,
  count: number,
  ms: number,
): Promise<MeasuredFleet[]> {
  // Opens the connections that a pool has not needed yet, or has closed as idle.
  for (const fleet of fleets) await manyNamesRound(fleet, { ...demand, names: 0 }, 0);
  const results = await interleave(fleets, rounds(count), (fleet, round) =>
    manyNamesRound(fleet, demand, size(ms), round).catch((cause: unknown) => {
      throw new Error(`${titleOf(fleet.library, fleet.load.settings)} failed`, { cause });
    }),
  );
  return fleets.map((fleet, index) => ({ ...fleet, results: results[index] ?? [] }));
}

export function resultOf(comparisons: readonly Comparison[]): Measured {
  const ratesOf = (fleet?: MeasuredFleet): number[] => fleet?.results.map(({ rate }) => rate) ?? [];
  const scenarios: Scenario[] = [];
  const control: Record<string, number> = {};
  for (const { finalists, ...scenario } of comparisons) {
    const [first, second] = finalists;
    const contenders = finalists.map((fleet) => ({
      name: titleOf(fleet.library, fleet.load.settings),
      kind: fleet.library.kind,
      ...figuresOf(fleet.results, first?.results ?? []),
    }));
    scenarios.push({ ...scenario, contenders });
    control[`throughput (${scenarioTitle(scenario)})`] = difference(ratesOf(first), ratesOf(second));
  }
  return { scenarios, tables: {}, control };
}
