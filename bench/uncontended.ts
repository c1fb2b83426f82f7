/** Acquire/release cycles per second when no two requests want the same name. */
import { type Load, send, startClients } from "./client.ts";
import { rounds, size, warmUpMs } from "./effort.ts";
import { interleave, median, ratio, rounded, type Table } from "./harness.ts";
import type { Library } from "./libraries/library.ts";
import { pin, type Program } from "./program.ts";
import { COLUMNS, ratioRow } from "./results.ts";
import type { Store } from "./store.ts";

/** Per library. */
const FIRST_WARM_UP_MS = 1_200;
const WARM_UP_MS = 150;
const ROUND_MS = 40;
const ROUNDS = 5;
/** For the columns that the summary quotes. */
const HEADLINE_ROUNDS = 13;

interface Workload extends Partial<Omit<Load, "url" | "name">> {
  readonly title: string;
  readonly isDistant?: boolean;
  readonly rounds?: number;
  readonly prepare?: () => Promise<unknown>;
}

interface Client {
  readonly library: Library;
  readonly program: Program;
  readonly name: string;
}

interface Round {
  readonly rate: number;
  readonly clientMicros: number;
  readonly serverMicros: number;
}

function workloadsOf(engine: string, store: Store): Workload[] {
  const onLoopback: Workload[] = [
    { title: COLUMNS.reused, rounds: HEADLINE_ROUNDS },
    { title: "`request()`", settings: { renews: true } },
    { title: "64 names", workers: 64 },
  ];
  if (store.distantUrl === store.url) return [...onLoopback, { title: "New names", names: "new" }];
  const holding = { isDistant: true, holdMs: 2 };
  const redlock = engine === "redlock";
  return [
    ...onLoopback,
    { title: COLUMNS.distant, isDistant: true, rounds: HEADLINE_ROUNDS },
    { title: "{rtt}, new names", isDistant: true, names: "new" },
    { title: COLUMNS.holding, ...holding, rounds: redlock ? HEADLINE_ROUNDS : ROUNDS },
    ...(redlock ? [{ title: "The same, one node down", ...holding, prepare: () => store.stopOneServer() }] : []),
  ];
}

/** The loads that a client tries for one workload; the fastest counts. Empty if the library cannot run it. */
function loadsOf({ library, name }: Client, workload: Workload, store: Store): Load[] {
  const { names = "own", workers = 1, holdMs = 0, settings = {} } = workload;
  if (library.command !== undefined && workers > 1) return [];
  if (settings.renews && ["baseline", "reference"].includes(library.kind)) return [];
  const load = { url: workload.isDistant ? store.distantUrl : store.url, name, names, workers, holdMs, settings };
  // Auto-pipelining only delays a lone command.
  return library.usesIoredis && workers > 1 ? [load, { ...load, settings: { pipelines: true } }] : [load];
}

const ratesOf = (results: readonly Round[] = []): number[] => results.map(({ rate }) => rate);

function fastest(candidates: readonly Round[][]): Round[] {
  return candidates.toSorted((a, b) => median(ratesOf(b)) - median(ratesOf(a)))[0] ?? [];
}

/** Concurrently, because a client is idle for much of a cycle and needs thousands of cycles to be fully compiled. */
async function warmUp(clients: readonly Client[], workload: Workload, store: Store, ms: number): Promise<void> {
  await Promise.all(
    clients.map(async (client) => {
      const loads = loadsOf(client, workload, store);
      for (const load of loads)
        await send(client.program, "run", load, Math.ceil((ms * clients.length) / loads.length));
    }),
  );
}

/** Returns the rounds of each client. */
async function measure(clients: readonly Client[], workload: Workload, store: Store): Promise<Round[][]> {
  await workload.prepare?.();
  await warmUp(clients, workload, store, warmUpMs(WARM_UP_MS));
  const contenders = clients.flatMap((client) => loadsOf(client, workload, store).map((load) => ({ client, load })));
  const cpuMs = (): number => (workload.title === COLUMNS.reused ? store.cpuMs() : NaN);
  const results = await interleave(contenders, rounds(workload.rounds ?? ROUNDS), async ({ client, load }) => {
    const beforeMs = cpuMs();
    const { rate, cost: { cycles = NaN, cpuMicros = NaN } = {} } = await send(
      client.program,
      "run",
      load,
      size(ROUND_MS),
    );
    return { rate, clientMicros: cpuMicros / cycles, serverMicros: ((cpuMs() - beforeMs) * 1_000) / cycles };
  });
  return clients.map((client) => fastest(results.filter((_, index) => contenders[index]?.client === client)));
}

function costOf(results: readonly Round[] = []): string {
  return [results.map(({ clientMicros }) => clientMicros), results.map(({ serverMicros }) => serverMicros)]
    .map(median)
    .filter((micros) => micros > 0)
    .map(rounded)
    .join(" + ");
}

/** On Redlock, this leaves one node stopped. */
export async function uncontended(engine: string, libraries: readonly Library[], store: Store): Promise<Table> {
  const clients: Client[] = [];
  for (const library of libraries) {
    for (const program of await startClients(engine, library, 1))
      clients.push({ library, program, name: `free${clients.length}` });
  }
  const workloads = workloadsOf(engine, store);
  // Connects one library at a time, because each may create its tables.
  for (const client of clients) await warmUp([client], { title: "connect" }, store, 0);
  await warmUp(clients, { title: "warm-up" }, store, warmUpMs(FIRST_WARM_UP_MS));
  for (const { program } of clients) pin(program.pid, "client");
  const columns: Round[][][] = [];
  for (const workload of workloads) columns.push(await measure(clients, workload, store));
  for (const { program } of clients) program.stop();

  const ofKind = (column: Round[][], kind: Library["kind"]): Round[][] =>
    column.filter((_, index) => libraries[index]?.kind === kind);
  const hasPeers = libraries.some(({ kind }) => kind === "peer");
  const releases = libraries.filter(({ kind }) => hasPeers && (kind === "holdfast" || kind === "previous"));
  return [
    ["Uncontended, cycles/s", ...workloads.map(({ title }) => title), "CPU, µs/cycle"],
    ...libraries.map(({ name, kind }, index) => [
      kind === "baseline" ? `Baseline: ${name}` : name,
      ...columns.map((column) => rounded(median(ratesOf(column[index])))),
      costOf(columns[0]?.[index]),
    ]),
    ...releases.map(({ name, kind }) => [
      ratioRow(name),
      ...columns.map((column) => ratio(ratesOf(ofKind(column, kind)[0]), ratesOf(fastest(ofKind(column, "peer"))))),
      "",
    ]),
  ];
}
