/** Serial round trips to the first lock and per handoff. They are counted in a relay, so the machine's speed does not matter. */
import { setTimeout as sleep } from "node:timers/promises";
import type * as Holdfast from "../src/index.ts";
import { IS_SMOKE, rounds } from "./effort.ts";
import { interleave, median, rounded, type Table } from "./harness.ts";
import { CURRENT, loadBuilt, PREVIOUS } from "./libraries/holdfast.ts";
import { Network } from "./relay.ts";
import { startStore, type Store } from "./store.ts";

const ENGINES = ["redis", "redlock", "postgres", "mysql", "zookeeper"];
/** Long enough that processing time does not make concurrent requests look serial. */
const DELAY_MS = IS_SMOKE ? 4 : 30;
const HOLD_MS = 2;
const WARM_UP_HANDOFFS = IS_SMOKE ? 1 : 12;
const HANDOFFS = IS_SMOKE ? 2 : 20;

interface Side {
  readonly connect: typeof Holdfast.connect;
  readonly url: string;
  readonly network: Network;
}

async function firstLock({ connect, url, network }: Side): Promise<number> {
  const before = network.roundTrips;
  await using locks = await connect(url);
  const lock = await locks.acquire("first");
  const roundTrips = network.roundTrips - before;
  await lock.release();
  return roundTrips;
}

/** Every worker requests the name again as soon as it has released it. */
async function handoffs(
  { connect, url, network }: Side,
  clients: number,
  workers: number,
  ttlMs: number,
): Promise<number> {
  const managers = await Promise.all(Array.from({ length: clients }, () => connect(url, { ttlMs })));
  const name = crypto.randomUUID();
  const grants: number[] = [];
  const work = async (locks: Holdfast.LockManager): Promise<void> => {
    while (grants.length <= WARM_UP_HANDOFFS + HANDOFFS)
      await locks.request(name, () => (grants.push(network.roundTrips), sleep(HOLD_MS)));
  };
  await Promise.all(managers.flatMap((locks) => Array.from({ length: workers }, () => work(locks))));
  await Promise.all(managers.map((locks) => locks.close()));
  return ((grants[WARM_UP_HANDOFFS + HANDOFFS] ?? NaN) - (grants[WARM_UP_HANDOFFS] ?? NaN)) / HANDOFFS;
}

const MEASUREMENTS: readonly (readonly [title: string, runs: number, measure: (side: Side) => Promise<number>])[] = [
  ["First lock", 3, firstLock],
  ["Handoff between ten waiters of one client", 1, (side) => handoffs(side, 1, 10, 30_000)],
  ["Handoff between four clients, 10 s lease", 1, (side) => handoffs(side, 4, 1, 10_000)],
  ["Handoff between four clients, 30 s lease", 1, (side) => handoffs(side, 4, 1, 30_000)],
];

/** Returns the figures of this release and of `PREVIOUS_RELEASE` for each measurement. */
async function columnOf(store: Store): Promise<number[]> {
  const network = new Network(DELAY_MS);
  const url = (await store.urlThrough((port) => network.relay(port))).replace("?bootstrap=true", "");
  const sides: Side[] = [];
  for (const release of [CURRENT, PREVIOUS]) {
    const { connect } = await loadBuilt(release);
    // Creates the tables and loads the scripts.
    await using locks = await connect(store.url);
    await locks.request("first", () => {});
    sides.push({ connect, url, network });
  }
  const column: number[] = [];
  for (const [, runs, measure] of MEASUREMENTS) {
    const results = await interleave(sides, rounds(runs), async (side) => {
      // Lets the traffic of closed connections pass.
      await sleep(3 * DELAY_MS);
      return await measure(side);
    });
    column.push(...results.map(median));
  }
  return column;
}

export async function roundTrips(): Promise<Table> {
  const stores = await Promise.all(ENGINES.map((engine) => startStore(engine, { isTimed: false, delayMs: 0 })));
  const columns = await Promise.all(stores.map(columnOf));
  await Promise.all(stores.map((store) => store.stop()));
  const titles = MEASUREMENTS.flatMap(([title]) => [title, `${title}, previous release`]);
  return [
    ["Round trips", ...ENGINES],
    ...titles.map((title, row) => [title, ...columns.map((column) => rounded(column[row] ?? NaN))]),
  ];
}
