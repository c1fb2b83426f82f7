/** A fleet that is being redeployed: how long a busy lock stays unused when one of its processes is killed. */
import { setTimeout as sleep } from "node:timers/promises";
import { crash, type Load, send, startClients, titleOf, withShortLease } from "./client.ts";
import { stallMs } from "./contention-round.ts";
import { IS_SMOKE, rounds, size } from "./effort.ts";
import { mean } from "./harness.ts";
import { THREADED } from "./libraries/holdfast.ts";
import { LIBRARIES } from "./libraries/index.ts";
import type { Library, Settings } from "./libraries/library.ts";
import type { Program } from "./program.ts";
import { type Measured, STORE_NAMES } from "./results.ts";
import { exactNow, type Sample } from "./sample.ts";
import { ROUND_TRIP_MS, startStore } from "./store.ts";

/** The peer of each engine, at an interval with which it has done best under contention. ZooKeeper has none for Node.js. */
const PEERS: Readonly<Record<string, { readonly name: string; readonly pollMs: number } | undefined>> = {
  redis: { name: "redis-semaphore", pollMs: 5 },
  postgres: { name: "verrou (Kysely)", pollMs: 20 },
  mysql: { name: "verrou (Kysely)", pollMs: 20 },
  redlock: { name: "redis-semaphore", pollMs: 20 },
  zookeeper: undefined,
  sqlite: { name: "proper-lockfile", pollMs: 20 },
};
/** The engines on which waiters are also killed at random moments. */
const REDEPLOYED = ["redis", "postgres", "mysql"];
const RANDOM_DEATHS = { holdfast: 32, threaded: 8, peer: 16 };
const EARLY_DEATHS = 3;

const HOLD_MS = 5;
const FAST_RECOVERY_TTL_MS = 2_000;
/** Long enough for the processes of a fleet to wait for each other. */
const RECONNECT_MS = 150;
/** Lets a request reach the store. */
const QUEUE_MS = 250;
const EARLY_MS = 200;
/** A store may postpone a dead waiter instead of dropping it, so the survivors continue for dozens of grants. */
const AFTERMATH_MS = 550;
/** A stall this long has waited for a lease to expire. */
const LONG_STALL_MS = 1_000;

interface Setup {
  readonly library: Library;
  readonly settings: Settings;
  readonly randomDeaths: number;
}

interface Fleet extends Setup {
  readonly engine: string;
  readonly url: string;
  readonly survivors: readonly Program[];
}

/** A process has been killed. The promise is wrapped so that the next trial need not wait for it. */
interface Death {
  /** Monotonic. The lock's idle time counts from here. */
  readonly sinceMs: number;
  readonly samples: Promise<Sample[]>;
}

type Kill = (victim: Program, survivors: readonly Program[], load: Load) => Promise<Death>;

/** Trials take turns, because busy fleets would slow each other. A stalled fleet is idle, so its turn ends early. */
let turn: Promise<unknown> = Promise.resolve();

export async function recovery(): Promise<Measured> {
  const fleets: Fleet[] = [];
  const roundTripsMs: number[] = [];
  for (const engine of Object.keys(PEERS)) {
    const store = await startStore(engine, { isTimed: true, delayMs: ROUND_TRIP_MS });
    if (store.distantUrl !== store.url) roundTripsMs.push(await store.calibrate(ROUND_TRIP_MS));
    for (const setup of setupsOf(engine)) fleets.push(await startFleet(engine, store.distantUrl, setup));
  }
  const waiters = await Promise.all(fleets.map(measureWaiters));
  // Last, because the peers poll throughout these stalls.
  const holders = await Promise.all(fleets.map((fleet) => trial(fleet, killWhile("holding"))));
  const rows = fleets.map(({ engine, library, settings }, index) => [
    `${STORE_NAMES[engine]}: ${titleOf(library, settings)}`,
    seconds(holders[index] ?? NaN),
    ...(waiters[index] ?? []),
  ]);
  const header = ["Stall, s", "Holder", "Early waiter", "Random waiter", "Long stalls"];
  return { tables: { main: [header, ...rows] }, roundTripMs: mean(roundTripsMs) };
}

function setupsOf(engine: string): Setup[] {
  const isRedeployed = REDEPLOYED.includes(engine);
  const setups: Setup[] = [];
  const add = (library: Library, settings: Settings, randomDeaths = 0): void =>
    void setups.push({ library, settings, randomDeaths: isRedeployed && randomDeaths > 0 ? rounds(randomDeaths) : 0 });
  const peer = PEERS[engine];
  for (const library of LIBRARIES[engine] ?? []) {
    if (library.kind === "holdfast") {
      for (const settings of withShortLease(engine, library))
        add(library, settings, settings.ttlMs === undefined ? RANDOM_DEATHS.holdfast : 0);
      if (isRedeployed) add(THREADED, { ttlMs: FAST_RECOVERY_TTL_MS }, RANDOM_DEATHS.threaded);
    } else if (library.name === peer?.name) {
      add(library, { pollMs: peer.pollMs }, RANDOM_DEATHS.peer);
      if (isRedeployed) add(library, { pollMs: peer.pollMs, ttlMs: FAST_RECOVERY_TTL_MS });
    } else if (library.kind === "reference") add(library, {});
  }
  return setups;
}

async function startFleet(engine: string, url: string, setup: Setup): Promise<Fleet> {
  // The length of the queue matters only for the chance that a random waiter is next.
  const processes = setup.randomDeaths > 0 && !IS_SMOKE ? 8 : 3;
  const fleet = { ...setup, engine, url, survivors: await startClients(engine, setup.library, processes - 1) };
  // Connects one process at a time, because each may create tables.
  for (const program of fleet.survivors) await send(program, "run", newLoad(fleet));
  return fleet;
}

function newLoad({ url, settings }: Fleet): Load {
  return { url, name: crypto.randomUUID(), holdMs: HOLD_MS, settings: { renews: true, ...settings } };
}

/** Resolves to the cells of the table. */
async function measureWaiters(fleet: Fleet): Promise<string[]> {
  const repeat = async (count: number, kill: Kill): Promise<number[]> => {
    const stallsMs: number[] = [];
    while (stallsMs.length < count) stallsMs.push(await trial(fleet, kill));
    return stallsMs;
  };
  const early = await repeat(fleet.randomDeaths > 0 ? rounds(EARLY_DEATHS) : 1, killEarly);
  const random = await repeat(fleet.randomDeaths, killWhile("waiting"));
  const long = random.filter((ms) => ms >= LONG_STALL_MS);
  const randomCells = random.length === 0 ? ["", ""] : [seconds(mean(random)), `${long.length} of ${random.length}`];
  return [seconds(Math.max(...early)), ...randomCells];
}

/** Adds a new process to the fleet and kills it. Resolves to the total stall in milliseconds. */
async function trial(fleet: Fleet, kill: Kill): Promise<number> {
  const death = turn.then(async () => {
    const [victim] = await startClients(fleet.engine, fleet.library, 1);
    if (victim === undefined) throw new Error("a client is missing");
    const load = newLoad(fleet);
    await send(victim, "run", load);
    await reconnect(fleet);
    const { sinceMs, samples } = await kill(victim, fleet.survivors, load);
    await Promise.race([samples, sleep(AFTERMATH_MS)]);
    return { sinceMs, samples };
  });
  turn = death;
  const { sinceMs, samples } = await death;
  return stallMs(await samples, sinceMs);
}

/**
 * Pools close their idle connections between trials, and reconnecting would count as a stall. The survivors contend, because a
 * waiter may need other connections than a holder. A poller does not, and contention would only make it sleep.
 */
async function reconnect(fleet: Fleet): Promise<void> {
  const contended = newLoad(fleet);
  await Promise.all(
    fleet.survivors.map((each) =>
      send(each, "run", fleet.library.polls ? newLoad(fleet) : contended, size(RECONNECT_MS)),
    ),
  );
}

/** The victim takes part in the workload, and dies in `state`. */
function killWhile(state: "waiting" | "holding"): Kill {
  return async (victim, survivors, load) => {
    const samples = Promise.all(survivors.map((each) => send(each, "run", load, Infinity)));
    const sinceMs = await crash(victim, state, load, QUEUE_MS);
    return { sinceMs, samples: stopLater(survivors, samples) };
  };
}

/** The victim is the first waiter, and dies `EARLY_MS` before the holder releases. */
const killEarly: Kill = async (victim, survivors, load) => {
  const [holder, ...others] = survivors;
  if (holder === undefined) throw new Error("a client is missing");
  await send(holder, "acquire", load);
  const died = crash(victim, "waiting", load, QUEUE_MS);
  await sleep(QUEUE_MS / 2);
  const running = others.map((each) => send(each, "run", load, Infinity));
  await died;
  await sleep(EARLY_MS);
  const sinceMs = exactNow();
  await send(holder, "release", load);
  running.push(send(holder, "run", load, Infinity));
  return { sinceMs, samples: stopLater(survivors, Promise.all(running)) };
};

/** Each survivor still completes the request that it has made. */
async function stopLater(survivors: readonly Program[], running: Promise<Sample[]>): Promise<Sample[]> {
  const stop = (): void => survivors.forEach(({ pid }) => process.kill(pid, "SIGUSR2"));
  const [samples] = await Promise.all([running, sleep(AFTERMATH_MS).then(stop)]);
  return samples;
}

function seconds(ms: number): string {
  return (ms / 1_000).toFixed(2);
}
