/**
 * Three replicas of examples/service take steady traffic through deploys, a crash and outages of a durable store, with
 * the default lease. Only responses and the service's data are checked. The printed times are not.
 *
 *   node --test --test-name-pattern=redis test/scenarios/service-drill-long.test.ts
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../engine-kit/expect.ts";
import { requireFacility } from "../../servers/facilities.ts";
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis, type RedisServer } from "../../servers/redis.ts";
import { connect } from "../../src/index.ts";
import { addExportJob } from "./service-export.ts";
import { type Exchange, isPaid, Traffic } from "./service-traffic.ts";
import { copyService, Replica } from "./service.ts";

requireFacility("posix");

const STORES = { redis: () => startRedis({ durable: true }), postgres: startPostgres, mariadb: startMariadb };
const TICK_MS = 10_000;
const OUTAGE_MS = 20_000;
/** For how long a restarted Redis grants nothing. */
const PAUSE_MS = 30_000;
/** Longer than the lease, for which a crashed replica keeps its locks. */
const RECOVERY_TIMEOUT_MS = 60_000;

type Store = Pick<RedisServer, "url" | "kill" | "restart" | "freeze" | "thaw">;

interface Phase {
  readonly name: string;
  readonly startMs: number;
  readonly endMs: number;
  /** From the end of the fault until the service worked again. */
  readonly recoveryMs: number | undefined;
}

const latestTick = () => Date.now() - (Date.now() % TICK_MS);
/** Sleeps until the next moment that is `offsetMs` from a tick. */
const untilTick = (offsetMs: number) => sleep(TICK_MS - ((Date.now() - offsetMs) % TICK_MS));
const ticksBetween = (startMs: number, endMs: number) => {
  const first = Math.ceil(startMs / TICK_MS);
  return Array.from({ length: Math.ceil(endMs / TICK_MS) - first }, (_, index) => (first + index) * TICK_MS);
};

/** Each fault resolves to its recovery time, if it has one. */
class Drill {
  readonly traffic = new Traffic();
  readonly phases: Phase[] = [];
  readonly started: Replica[] = [];
  /** The ticks whose whole period fell into an outage, or into the pause after it. */
  readonly lostTicks: number[] = [];
  killed: Replica | undefined;
  readonly #store: Store;
  readonly #directory: string;

  constructor(store: Store, directory: string) {
    this.#store = store;
    this.#directory = directory;
  }

  async run(): Promise<void> {
    addExportJob(this.#directory);
    await this.#startReplicas(3);
    await this.#phase("rolling deploy", () => this.#rollingDeploy());
    await this.#phase("SIGKILL of the leader", () => this.#killLeader());
    await this.#phase("store restart", () => this.#restartStore());
    const store = this.#store;
    await this.#phase("store down for 20 s", () => this.#outage(store.kill.bind(store), () => this.#restart()));
    await this.#phase("store silent for 20 s", () => this.#outage(store.freeze.bind(store), store.thaw.bind(store)));
    await this.#phase("all replicas stopped", () => this.#stopAll());
    this.traffic.stopOrdering();
    await eventually(RECOVERY_TIMEOUT_MS, "every order is paid", () => this.traffic.unpaid.size === 0);
    await this.#untilShipped();
    await Promise.all([...this.traffic.replicas].map((replica) => this.#stop(replica)));
  }

  column(sql: string): unknown[] {
    const database = new DatabaseSync(join(this.#directory, "orders.db"));
    try {
      database.exec("PRAGMA busy_timeout = 5000");
      return database
        .prepare(sql)
        .all()
        .flatMap((row) => Object.values(row));
    } finally {
      database.close();
    }
  }

  runsOf(tickMs: number): number {
    return this.column("SELECT tick FROM reports").filter((tick) => Date.parse(String(tick)) === tickMs).length;
  }

  async #phase(name: string, fault: () => Promise<number | undefined>): Promise<void> {
    const startMs = Date.now();
    const recoveryMs = await fault();
    this.phases.push({ name, startMs, endMs: Date.now(), recoveryMs });
  }

  /** The replicas receive their signals at, just before and just after a tick. */
  async #rollingDeploy(): Promise<undefined> {
    await this.#deployDuringExport();
    const [first, second, third] = this.traffic.replicas;
    await this.#startReplicas(1);
    await untilTick(0);
    await this.#stop(first);
    await this.#startReplicas(2);
    await untilTick(-50);
    await Promise.all([this.#stop(second), sleep(60).then(() => this.#stop(third))]);
    // A request belongs to the phase in which it ends.
    await sleep(2_000);
  }

  /** Twice replaces the replica that is running the long job. A third run finishes the same tick. */
  async #deployDuringExport(): Promise<void> {
    const exports = (column: string) => this.column(`SELECT ${column} FROM exports ORDER BY rowid`);
    const exits: Promise<Replica>[] = [];
    for (const index of [0, 1]) {
      await eventually(2 * RECOVERY_TIMEOUT_MS, "an export starts", () => exports("pid").length > index);
      const pid = exports("pid")[index];
      const [runner] = [...this.traffic.replicas].filter((replica) => replica.process.pid === pid);
      exits.push(this.#stop(runner).then(() => runner));
      await this.#startReplicas(1);
    }
    for (const runner of await Promise.all(exits)) assert.match(runner.output, /export interrupted/);
    await eventually(RECOVERY_TIMEOUT_MS, "the export finishes", () => exports("finished").includes(1));
    assert.deepEqual([exports("finished"), new Set(exports("tick")).size], [[0, 0, 1], 1]);
  }

  /** The leader dies between two ticks, in the middle of a payment. */
  async #killLeader(): Promise<number> {
    const locks = await connect(this.#store.url);
    const leader = await locks.election("shipping").leader();
    await locks.close();
    this.killed = [...this.traffic.replicas].find((replica) => replica.process.pid === leader?.pid);
    assert.ok(this.killed, "a replica leads after the deploy");
    const order = this.traffic.newOrder();
    const payment = this.traffic.pay(order, [this.killed]);
    await sleep(100);
    await Promise.all([this.killed.stop("SIGKILL"), payment]);
    const killedAtMs = Date.now();
    this.traffic.replicas.delete(this.killed);
    await this.#startReplicas(1);
    await this.#untilPaid(() => order, [...this.traffic.replicas]);
    await this.#untilShipped();
    return Date.now() - killedAtMs;
  }

  /** The store crashes while the replicas compete for a tick. */
  async #restartStore(): Promise<number> {
    await untilTick(0);
    await this.#restart();
    return await this.#recovery();
  }

  async #restart(): Promise<void> {
    // This includes the tick of the current period, which may not have started yet.
    const startMs = Date.now() - TICK_MS;
    await this.#store.restart();
    if (!this.#store.url.startsWith("redis")) return;
    this.lostTicks.push(...ticksBetween(startMs, Date.now() + PAUSE_MS - TICK_MS));
  }

  async #outage(begin: () => unknown, end: () => unknown): Promise<number> {
    await untilTick(2_000);
    const startMs = Date.now();
    await begin();
    await sleep(OUTAGE_MS);
    await end();
    this.lostTicks.push(...ticksBetween(startMs, Date.now() - TICK_MS));
    return await this.#recovery();
  }

  async #stopAll(): Promise<undefined> {
    await untilTick(-2_000);
    const missedTickMs = latestTick() + TICK_MS;
    await Promise.all([untilTick(100), ...[...this.traffic.replicas].map((replica) => this.#stop(replica))]);
    await this.#startReplicas(2);
    assert.equal(latestTick(), missedTickMs, "the replicas start before a second tick, which would not be caught up");
    await this.#startReplicas(1);
    await this.#untilReported();
  }

  /** Waits until each replica has taken a payment, without a restart. */
  async #recovery(): Promise<number> {
    const startMs = Date.now();
    const newOrder = () => this.traffic.newOrder();
    await Promise.all([...this.traffic.replicas].map((replica) => this.#untilPaid(newOrder, [replica])));
    const recoveryMs = Date.now() - startMs;
    await this.#untilReported();
    return recoveryMs;
  }

  /** Keeps the next fault from hitting a run that this one has delayed. A run that never comes is reported later. */
  async #untilReported(): Promise<void> {
    const tickMs = latestTick();
    while (latestTick() === tickMs && this.runsOf(tickMs) === 0) await sleep(100);
  }

  #untilPaid(order: () => number, replicas: Replica[]): Promise<void> {
    return eventually(RECOVERY_TIMEOUT_MS, "a payment", async () => isPaid(await this.traffic.pay(order(), replicas)));
  }

  /** Waits until a leader has shipped the orders that are paid now. */
  async #untilShipped(): Promise<void> {
    const [payments] = this.column("SELECT count(*) FROM payments");
    const isShipped = () => Number(this.column("SELECT count(*) FROM shipments")[0]) >= Number(payments);
    await eventually(RECOVERY_TIMEOUT_MS, "the paid orders are shipped", isShipped);
  }

  async #startReplicas(length: number): Promise<void> {
    const env = { HOLDFAST_URL: this.#store.url, REPORT_CRON: `*/${TICK_MS / 1_000} * * * * *` };
    const replicas = await Promise.all(Array.from({ length }, () => Replica.start(this.#directory, env)));
    this.started.push(...replicas);
    for (const replica of replicas) this.traffic.replicas.add(replica);
  }

  /** The load balancer keeps sending requests until the process has exited. */
  async #stop(replica: Replica): Promise<void> {
    assert.equal(await replica.stop("SIGTERM"), "SIGTERM", replica.output.slice(-2_000));
    this.traffic.replicas.delete(replica);
  }
}

function exchangesOf({ traffic }: Drill, { startMs, endMs }: Phase): Exchange[] {
  return traffic.exchanges.filter((exchange) => exchange.endMs >= startMs && exchange.endMs < endMs);
}

/** The processes that the errors behind `conflict` name as the holder. Its replica has logged them. */
function namedHolders({ order, replica, startMs, endMs }: Exchange): (number | undefined)[] {
  return (replica?.output ?? "")
    .split("\n")
    .filter((line) => line.includes(`"lockName":"order:${order}"`))
    .map((line) => JSON.parse(line))
    .filter(({ time, err }) => err.code === "LOCK_TIMEOUT" && startMs <= time && time <= endMs)
    .map(({ err }) => err.holder?.pid);
}

/**
 * Whether another request had the order meanwhile, or died with it, and the error names a process that wanted it too. That
 * process need not be the one that paid: the store can grant the lock to a waiter just as its wait ends.
 */
function wasHeld({ traffic, killed }: Drill, conflict: Exchange): boolean {
  const rivals = traffic.exchanges.filter((other) => {
    if (other === conflict || other.order !== conflict.order || other.startMs > conflict.endMs) return false;
    return other.status === "reset" ? other.replica === killed : other.endMs > conflict.startMs;
  });
  const hadOrder = rivals.some(({ status }) => status === "reset" || isPaid(status));
  const isRival = (pid: number | undefined) => rivals.some(({ replica }) => replica && replica.process.pid === pid);
  const holders = namedHolders(conflict);
  return hadOrder && holders.length > 0 && holders.every(isRival);
}

function slowestMs(exchanges: Exchange[]): number {
  return Math.max(0, ...exchanges.map(({ startMs, endMs }) => endMs - startMs));
}

/** Times are in milliseconds. */
function tableOf(drill: Drill): string {
  const header = ["phase", "paid", "409", "503", "reset", "refused", "slowest", "slowest 503", "recovery", "tick runs"];
  const rows = drill.phases.map((phase) => {
    const exchanges = exchangesOf(drill, phase);
    const count = (status) => exchanges.filter((exchange) => exchange.status === status).length;
    return [
      phase.name,
      count(200) + count(201),
      ...[409, 503, "reset", "refused"].map(count),
      slowestMs(exchanges),
      slowestMs(exchanges.filter(({ status }) => status === 503)),
      phase.recoveryMs ?? "-",
      ticksBetween(phase.startMs, phase.endMs)
        .map((tickMs) => drill.runsOf(tickMs))
        .join(" "),
    ];
  });
  const line = ([name, ...cells]) =>
    [name.padEnd(21), ...cells.map((cell, index) => String(cell).padStart(Math.max(5, header[index + 1].length)))].join(
      " | ",
    );
  return [header, ...rows].map(line).join("\n");
}

function problemsOf(drill: Drill) {
  const { phases, traffic, killed, lostTicks } = drill;
  const where = (isWrong: (exchange: Exchange) => boolean, exchanges = traffic.exchanges) =>
    exchanges
      .filter(isWrong)
      .map(({ order, status, endMs }) => `order ${order}: ${status} at ${new Date(endMs).toISOString()}`);
  const duplicates = (values: unknown[]) => values.filter((value, index) => values.indexOf(value) !== index);
  const payments = drill.column("SELECT order_id FROM payments");
  const created = traffic.exchanges.filter(({ status }) => status === 201).map(({ order }) => order);
  const isExpected = ({ status, replica }: Exchange) =>
    status === "reset" ? replica === killed : [200, 201, 409, 503, "refused"].includes(status);
  return {
    "paid twice": [...duplicates(payments), ...duplicates(created)],
    "shipped twice": duplicates(drill.column("SELECT order_id FROM shipments")),
    "confirmed but not stored": where(({ order, status }) => isPaid(status) && !payments.includes(order)),
    "failed by the rolling deploy": where(({ status }) => !isPaid(status), exchangesOf(drill, phases[0])),
    "409 for a free order": where((exchange) => exchange.status === 409 && !wasHeld(drill, exchange)),
    "other failures": where((exchange) => !isExpected(exchange)),
    "ticks that did not run once": ticksBetween(phases[0].startMs, phases[phases.length - 1].endMs)
      .filter((tickMs) => drill.runsOf(tickMs) !== 1 && !(drill.runsOf(tickMs) === 0 && lostTicks.includes(tickMs)))
      .map((tickMs) => `${new Date(tickMs).toISOString()}: ${drill.runsOf(tickMs)} runs`),
  };
}

// The drill mostly sleeps.
describe("the example service", { concurrency: true }, () => {
  for (const [name, startStore] of Object.entries(STORES)) {
    test(name, async (t) => {
      const directory = await copyService();
      const store = await startStore();
      const drill = new Drill(store, directory);
      t.after(async () => {
        drill.traffic.abandon();
        await Promise.all(drill.started.map((replica) => replica.stop("SIGKILL")));
        await store.stop();
      });
      await drill.run();

      console.log(`${name}\n${tableOf(drill)}\n`);
      const problems = Object.entries(problemsOf(drill)).filter(([, cases]) => cases.length > 0);
      assert.deepEqual(Object.fromEntries(problems), {});
    });
  }
});
