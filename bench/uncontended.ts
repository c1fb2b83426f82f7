/** Acquire/release cycles per second when no two requests want the same name. */
import type { Sample } from "./client-program.ts";
import { interleave, median, ratio, rounded, type Table } from "./harness.ts";
import { PREVIOUS } from "./libraries/index.ts";
import type { Library } from "./libraries/library.ts";
import { nodeCommand, pin, startProgram } from "./program.ts";
import type { Store } from "./store.ts";

const WARM_UP_MS = 2_500;
const ROUND_MS = 40;
const COST_ROUNDS = 11;

export async function uncontended(
  engine: string,
  libraries: readonly Library[],
  store: Store,
  rounds: number,
): Promise<Table> {
  const clients = await Promise.all(
    libraries.map(async (library, id) => {
      const program = startProgram(
        (await library.command?.()) ?? nodeCommand("client-program.ts", engine, library.name),
      );
      pin(program.pid, "client");
      return { ...library, program, id };
    }),
  );
  const measure = (url: string, workers: number, times: number, ms: number): Promise<number[][]> =>
    interleave(clients, times, async ({ program, command, id }) =>
      command && workers > 1 ? NaN : (await program.ask<Sample>("run", url, `free${id}`, ms, 0, workers)).rate,
    );
  const warm = async (url: string, workers: number, warmUpMs: number): Promise<number[][]> => {
    // Concurrently, because a client is idle for much of a cycle and needs tens of thousands of them to be fully compiled.
    const warming = clients.filter(({ command }) => !command || workers === 1);
    await Promise.all(
      warming.map(({ program, id }) => program.ask("run", url, `free${id}`, warmUpMs * warming.length, 0, workers)),
    );
    return await measure(url, workers, rounds, ROUND_MS);
  };
  await measure(store.url, 1, 1, 1);
  const columns = new Map([
    ["Cold", await measure(store.url, 1, 1, 300)],
    ["Warm", await warm(store.url, 1, WARM_UP_MS)],
  ]);
  const costs = await interleave(clients, COST_ROUNDS, async ({ program, id }) => {
    const beforeMs = store.cpuMs();
    const { cycles = NaN, cpuMicros = NaN } =
      (await program.ask<Sample>("run", store.url, `free${id}`, ROUND_MS, 0, 1)).cost ?? {};
    return [cpuMicros / cycles, ((store.cpuMs() - beforeMs) * 1_000) / cycles];
  });
  const costOf = (id: number): string =>
    [0, 1]
      .map((side) => median(costs[id]?.map((each) => each[side] ?? NaN) ?? []))
      .filter((micros) => micros > 0)
      .map(rounded)
      .join(" + ");
  if (store.distantUrl !== store.url) columns.set("1 ms latency", await warm(store.distantUrl, 1, 150));
  columns.set("64 names", await warm(store.url, 64, 600));
  for (const { program } of clients) program.stop();

  const row = (title: string, cell: (rates: number[][]) => string, cost = ""): string[] => [
    title,
    ...[...columns.values()].map(cell),
    cost,
  ];
  const against = (title: string, others: typeof clients): Table => {
    const fastest = (rates: number[][]): number[] =>
      others.map(({ id }) => rates[id] ?? []).sort((a, b) => median(b) - median(a))[0] ?? [];
    return others.length === 0 ? [] : [row(`**Ratio to ${title}**`, (rates) => ratio(rates[0] ?? [], fastest(rates)))];
  };
  return [
    ["Uncontended, cycles/s", ...columns.keys(), "CPU, µs/cycle"],
    ...clients.map(({ name, kind, id }) =>
      row(kind === "baseline" ? `Baseline: ${name}` : name, (rates) => rounded(median(rates[id] ?? [])), costOf(id)),
    ),
    ...against(
      "baseline",
      clients.filter(({ kind }) => kind === "baseline"),
    ),
    ...against(
      "fastest peer",
      clients.filter(({ kind }) => kind === "peer"),
    ),
    ...against(
      PREVIOUS,
      clients.filter(({ name }) => name === PREVIOUS),
    ),
  ];
}
