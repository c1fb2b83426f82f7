/** Acquire/release cycles per second when no other request wants the name. */
import { send, startClients } from "./client.ts";
import { difference } from "./control.ts";
import { rounds, size, warmUpMs } from "./effort.ts";
import { interleave, median, ratio, rounded, type Table } from "./harness.ts";
import type { Library } from "./libraries/library.ts";
import { pin, type Program } from "./program.ts";
import type { Measured } from "./results.ts";
import type { Sample } from "./sample.ts";
import type { Store } from "./store.ts";

/** Per library. */
const WARM_UP_MS = 1_500;
const SELECTION_ROUND_MS = 100;
const SELECTION_ROUNDS = 9;
const ROUND_MS = 1_000;
const ROUNDS = 11;
/** Without latency, the rate follows the speed of the CPU, which varies more. */
const LOCAL_ROUNDS = 25;

export interface Workload {
  /** Uses `request()` instead of `acquire()`; see `Settings.renews`. */
  readonly renews: boolean;
  readonly isDistant: boolean;
}

interface Client {
  readonly library: Library;
  readonly program: Program;
}

const ratesOf = (samples: readonly Sample[] = []): number[] => samples.map(({ rate }) => rate);
const cpuOf = (samples: readonly Sample[] = []): number[] => samples.map(({ cpuMicros = NaN }) => cpuMicros);

export async function uncontended(
  engine: string,
  libraries: readonly Library[],
  store: Store,
  workloads: readonly Workload[],
): Promise<Measured> {
  const clients: Client[] = [];
  for (const library of libraries.filter(({ kind }) => kind !== "reference"))
    for (const program of await startClients(engine, library, 1)) clients.push({ library, program });
  const tables: Record<string, Table> = {};
  const control: Record<string, number> = {};
  for (const workload of workloads) {
    const place = store.distantUrl === store.url ? "" : workload.isDistant ? " at {rtt}" : " on loopback";
    const title = (workload.renews ? "`request()`" : "`acquire()`") + place;
    const results = await measure(clients, workload, store);
    const ofKind = (kind: Library["kind"]): Sample[] | undefined => results.find(([each]) => each.kind === kind)?.[1];
    const own = ofKind("holdfast");
    control[title] = difference(ratesOf(own), ratesOf(ofKind("control")));
    tables[title] = [
      [title, "Cycles/s", "Holdfast ÷ this", "Client CPU, µs/cycle", "Holdfast ÷ this"],
      ...results.map(([{ name }, samples]) => [
        name,
        ...[ratesOf, cpuOf].flatMap((figures) => [
          rounded(median(figures(samples))),
          samples === own ? "" : ratio(figures(own), figures(samples)),
        ]),
      ]),
    ];
  }
  for (const { program } of clients) program.stop();
  return { tables, control };
}

/** Of the peers, only the fastest runs the published rounds. */
async function measure(
  clients: readonly Client[],
  { renews, isDistant }: Workload,
  store: Store,
): Promise<[Library, Sample[]][]> {
  const run = ({ program }: Client, ms: number, url = isDistant ? store.distantUrl : store.url): Promise<Sample> =>
    send(program, "run", { url, name: `free${program.pid}`, holdMs: 0, settings: { renews } }, ms);
  // Connects one library at a time, because each may create its tables.
  for (const client of clients) await run(client, 0);
  // Concurrently and on loopback, because a client needs thousands of cycles to be fully compiled.
  await Promise.all(clients.map((client) => run(client, warmUpMs(WARM_UP_MS * clients.length), store.url)));
  for (const { program } of clients) pin(program.pid, "client");

  const peers = clients.filter(({ library }) => library.kind === "peer");
  const trials = await interleave(peers, rounds(SELECTION_ROUNDS), (peer) => run(peer, size(SELECTION_ROUND_MS)));
  const rates = trials.map((samples) => median(ratesOf(samples)));
  const fastest = peers[rates.indexOf(Math.max(...rates))];
  const finalists = clients.filter((client) => client === fastest || !peers.includes(client));
  const results = await interleave(finalists, rounds(isDistant ? ROUNDS : LOCAL_ROUNDS), (client) =>
    run(client, size(ROUND_MS)),
  );
  return finalists.map(({ library }, index) => [library, results[index] ?? []]);
}
