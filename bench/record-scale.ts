/**
 * Measures the record engines with many standbys and many names. All clients share one process.
 *
 *   node bench/record-scale.ts standbys kubernetes 200 100   200 standbys, with 100 ms added to each round trip
 *   node bench/record-scale.ts names mongodb                 5,000 names at once, compared with 500
 */
import { subscribe } from "node:diagnostics_channel";
import { setTimeout as sleep } from "node:timers/promises";
import { MongoClient } from "mongodb";
import { startKubernetes } from "../servers/kubernetes.ts";
import { startMongodb } from "../servers/mongodb.ts";
import { kubernetes } from "../src/engines/kubernetes/index.ts";
import { mongodb } from "../src/engines/mongodb/index.ts";
import { connect, type Engine, type LockManager } from "../src/index.ts";
import { Network } from "./relay.ts";

/** As in the election guide. */
const ELECTION = { ttlMs: 10_000, graceMs: 2_000 };
const START_INTERVAL_MS = 50;
const JOIN_TIMEOUT_MS = 300_000;
const SETTLE_MS = 15_000;
const ROUNDS = 3;

const [measurement, store, standbys = "50", delayMs = "0"] = process.argv.slice(2);
const network = new Network(0);
let requests = 0;

async function startStore(): Promise<() => Engine> {
  if (store === "kubernetes") {
    const cluster = await startKubernetes();
    const url = (await cluster.createAccount()).url(await network.relay(cluster.apiServers[0]?.port ?? 0));
    subscribe("http.client.request.start", () => requests++);
    return () => kubernetes({ url });
  }
  const url = new URL((await startMongodb()).adminUrl);
  url.port = String(await network.relay(Number(url.port)));
  // The driver's own heartbeats count as traffic, but not as requests.
  return () =>
    mongodb({ client: new MongoClient(url.href, { monitorCommands: true }).on("commandStarted", () => requests++) });
}

/** The traffic and the requests include the leader's. */
async function measureStandbys(newEngine: () => Engine, count: number): Promise<void> {
  const leader = await connect(newEngine());
  const managers: LockManager[] = [];
  while (managers.length < count) managers.push(await connect(newEngine()));
  network.delayMs = Number(delayMs);
  const term = await leader.election("poller", ELECTION).campaign();
  const queued = async (): Promise<number> => (await leader.query({ name: "poller" })).pending.length;
  const startMs = performance.now();
  let failures = 0;
  for (const locks of managers) {
    locks
      .election("poller", ELECTION)
      .campaign()
      .catch(() => failures++);
    await sleep(START_INTERVAL_MS);
  }
  for (let joined = 0; joined + failures < count && performance.now() - startMs < JOIN_TIMEOUT_MS;) {
    await sleep(5_000);
    joined = await queued();
    console.error(`${joined} queued after ${requests} requests`);
  }
  const joinSeconds = Math.round((performance.now() - startMs) / 1_000);
  await sleep(SETTLE_MS);
  [requests, network.bytes] = [0, 0];
  await sleep(60_000);
  const costs = `${(network.bytes / 60e6).toFixed(2)} MB/s, ${(requests / count).toFixed(1)} requests per standby and minute`;
  console.log(
    `${store}, ${delayMs} ms: ${await queued()} of ${count} standbys queued in ${joinSeconds} s, ${failures} failed`,
  );
  console.log(`${costs}; the leader ${term.signal.aborted ? "lost" : "kept"} its term`);
}

async function measureNames(newEngine: () => Engine): Promise<void> {
  const locks = await connect(newEngine());
  async function acquireMs(prefix: string, count: number): Promise<number> {
    const startMs = performance.now();
    const held = await Promise.all(Array.from({ length: count }, (_, n) => locks.acquire(`${prefix}/${n}`)));
    const elapsedMs = performance.now() - startMs;
    await Promise.all(held.map((lock) => lock.release()));
    return Math.round(elapsedMs);
  }
  await acquireMs("warm-up", 500);
  for (let round = 1; round <= ROUNDS; round++) {
    const [fewMs, manyMs] = [await acquireMs(`few-${round}`, 500), await acquireMs(`many-${round}`, 5_000)];
    console.log(`500 names: ${fewMs} ms, 5,000 names: ${manyMs} ms, ratio ${(manyMs / fewMs).toFixed(1)}`);
  }
}

if (!/^(standbys|names) (kubernetes|mongodb) [1-9]\d* \d+$/.test([measurement, store, standbys, delayMs].join(" "))) {
  console.error("usage: node bench/record-scale.ts standbys|names kubernetes|mongodb [STANDBYS] [DELAY_MS]");
  process.exit(2);
}
if (measurement === "names") await measureNames(await startStore());
else await measureStandbys(await startStore(), Number(standbys));
// Exiting stops the servers and the clients.
process.exit();
