/** Sets up each deployment, records doctor's verdict, fails it over at the worst moment, and compares the two. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { eventually, rejectsWith } from "../../engine-kit/expect.ts";
import {
  type PostgresReplica,
  requireStandbys,
  startStandby,
  startSubscriber,
  untilRow,
} from "../../servers/postgres-replicas.ts";
import { type PostgresServer, type PostgresServerOptions, startPostgres } from "../../servers/postgres.ts";
import { schemaSql } from "../../src/engines/postgres/index.ts";
import { connect, diagnose, type Finding } from "../../src/index.ts";
import { locksOn } from "../engines/postgres/database.ts";

const ORDERS = "CREATE TABLE orders (id integer PRIMARY KEY);";

/** `kept`: no second client gets a lock that the first one holds. */
type Outcome = "kept" | "two holders" | "no grant";

const AGREEING: Record<Finding["verdict"], readonly Outcome[]> = {
  good: ["kept"],
  unknown: ["kept", "two holders"],
  unsafe: ["two holders"],
  broken: ["no grant"],
};

interface Stage {
  readonly primary: PostgresServer;
  readonly standby: (name?: string) => Promise<PostgresReplica>;
  readonly subscriber: (scope: string) => Promise<PostgresReplica>;
}

interface Row {
  readonly what: string;
  readonly options?: PostgresServerOptions;
  /** Returns the replica that will be promoted. Without one, the primary restarts. */
  readonly setUp: (stage: Stage) => Promise<PostgresReplica | void>;
  /** The doctor and the first client use the replica, and the second client uses the primary. */
  readonly usesReplica?: boolean;
  /** These three apply with `recoveryMs=0`. */
  readonly verdict: Finding["verdict"];
  readonly says: RegExp;
  readonly outcome: Outcome;
  /** The verdict with default settings, if the pause prevents the second holder. */
  readonly guarded?: Finding["verdict"];
}

async function synchronous(primary: PostgresServer, names: string, replica: PostgresReplica): Promise<PostgresReplica> {
  await requireStandbys(primary, names);
  return replica;
}

const ROWS: readonly Row[] = [
  { what: "one server", setUp: async () => {}, verdict: "good", says: /a write was committed in/, outcome: "kept" },
  {
    what: "an asynchronous standby",
    setUp: ({ standby }) => standby(),
    verdict: "unsafe",
    says: /failover to standby can lose recent locks/,
    guarded: "good",
    outcome: "two holders",
  },
  {
    what: "a synchronous standby",
    setUp: async ({ primary, standby }) => synchronous(primary, "standby", await standby()),
    verdict: "good",
    says: /1 connected/,
    outcome: "kept",
  },
  {
    what: "a synchronous standby and unlogged tables",
    async setUp({ primary, standby }) {
      await primary.query("ALTER TABLE holdfast.names SET UNLOGGED");
      return synchronous(primary, "standby", await standby());
    },
    verdict: "unsafe",
    says: /are unlogged/,
    guarded: "unsafe",
    outcome: "two holders",
  },
  {
    what: "a synchronous standby and synchronous_commit=local",
    options: { settings: { synchronous_commit: "local" } },
    setUp: async ({ primary, standby }) => synchronous(primary, "standby", await standby()),
    verdict: "good",
    says: /local, but Holdfast turns it on/,
    outcome: "kept",
  },
  {
    what: "a synchronous standby and an asynchronous one, which is promoted",
    setUp: async ({ primary, standby }) => (await standby("near"), synchronous(primary, "near", await standby("far"))),
    verdict: "unknown",
    says: /never fail over to far/,
    guarded: "good",
    outcome: "two holders",
  },
  {
    what: "a quorum of one of two standbys, of which the lagging one is promoted",
    setUp: async ({ primary, standby }) => (
      await standby("a"),
      synchronous(primary, "ANY 1 (a, b)", await standby("b"))
    ),
    verdict: "unknown",
    says: /most advanced member/,
    guarded: "good",
    outcome: "two holders",
  },
  {
    what: "two required standbys, of which one exists",
    setUp: async ({ primary, standby }) => synchronous(primary, "2 (a, b)", await standby("a")),
    verdict: "broken",
    says: /standby that is not connected/,
    outcome: "no grant",
  },
  {
    what: "a slow synchronous standby",
    async setUp({ primary, standby }) {
      const replica = await synchronous(primary, "standby", await standby());
      replica.link.set({ delayMs: 450 });
      return replica;
    },
    verdict: "good",
    says: /check the synchronous standby[^]*as short as \d{5,} ms/,
    outcome: "kept",
  },
  {
    what: "a synchronous standby that is connected but silent",
    async setUp({ primary, standby }) {
      const replica = await synchronous(primary, "standby", await standby());
      replica.link.set({ toServer: "stall" });
      return replica;
    },
    verdict: "broken",
    says: /check the synchronous standby/,
    outcome: "no grant",
  },
  {
    what: "an asynchronous subscriber",
    setUp: ({ subscriber }) => subscriber("ALL TABLES"),
    verdict: "unsafe",
    says: /failover to subscriber can lose recent locks/,
    guarded: "unknown",
    outcome: "two holders",
  },
  {
    what: "a synchronous subscriber",
    setUp: async ({ primary, subscriber }) => synchronous(primary, "subscriber", await subscriber("ALL TABLES")),
    verdict: "unknown",
    says: /check that each subscriber replicates/,
    outcome: "kept",
  },
  {
    what: "a synchronous subscriber without the lock tables",
    setUp: async ({ primary, subscriber }) => synchronous(primary, "subscriber", await subscriber("TABLE orders")),
    verdict: "unsafe",
    says: /does not receive the lock tables/,
    outcome: "two holders",
  },
  {
    what: "a synchronous subscriber that was not refreshed after the lock tables were published",
    async setUp({ primary, subscriber }) {
      const replica = await subscriber("TABLE orders");
      await primary.query("ALTER PUBLICATION feed ADD TABLE holdfast.names, holdfast.requests, holdfast.losses");
      return synchronous(primary, "subscriber", replica);
    },
    verdict: "unknown",
    says: /check that each subscriber replicates/,
    outcome: "two holders",
  },
  {
    what: "clients of a live subscriber",
    setUp: ({ subscriber }) => subscriber("ALL TABLES"),
    usesReplica: true,
    verdict: "unsafe",
    says: /replicates from another server/,
    outcome: "two holders",
  },
  {
    what: "clients of a live subscriber without the lock tables",
    setUp: ({ subscriber }) => subscriber("TABLE orders"),
    usesReplica: true,
    verdict: "unknown",
    says: /replicates from another server/,
    outcome: "two holders",
  },
  {
    what: "a full disk",
    options: { diskMb: 100 },
    setUp: async ({ primary }) => void (await primary.fillDisk()),
    verdict: "broken",
    says: /disk is full/,
    outcome: "no grant",
  },
];

async function stageOn(t: TestContext, options: PostgresServerOptions = {}): Promise<Stage> {
  const primary = await startPostgres({ ...options, settings: { wal_level: "logical", ...options.settings } });
  t.after(() => primary.stop());
  await primary.query(`GRANT pg_read_all_stats TO app; SET ROLE app; ${ORDERS} ${schemaSql()}`);
  await (await connect(primary.url)).close();
  const stopLater = (replica: PostgresReplica) => (t.after(() => replica.stop()), replica);
  return {
    primary,
    standby: async (name) => stopLater(await startStandby(primary, name)),
    async subscriber(scope) {
      await primary.query(`CREATE PUBLICATION feed FOR ${scope}`);
      return stopLater(await startSubscriber(primary, "feed", ORDERS + schemaSql()));
    },
  };
}

/**
 * One lock is acquired normally, and another while nothing reaches the replica. Resolves to the outcomes for a second
 * client with default settings and with `recoveryMs=0`.
 */
async function failOver(
  t: TestContext,
  from: PostgresServer,
  to: PostgresServer,
  replica: PostgresReplica | undefined,
): Promise<readonly Outcome[]> {
  // Clients refuse a live subscriber unless they accept the risk that the doctor describes. It also has its publisher's
  // marker, and the pause that follows only postpones the first holder.
  const onSubscriber = replica === undefined && from !== to ? "&accept=subscription&recoveryMs=0" : "";
  const locks = await connect(`${from.url}?commandTimeoutMs=3000${onSubscriber}`, { lazy: true, ttlMs: 120_000 });
  t.after(() => locks.close());
  const attempt = (name: string) =>
    locks.tryAcquire(name).catch((error) => assert.equal(error.code, "ENGINE_UNAVAILABLE"));
  const held = [await attempt("early")];
  if (!held[0]) return ["no grant", "no grant"];
  replica?.link.set({ toClient: "stall" });
  held.push(await attempt("late"));
  if (replica !== undefined) await from.kill().then(() => replica.promote());
  else if (from === to) await from.restart();
  const outcomeWith = async (recoveryMs?: number): Promise<Outcome> => {
    const second = await locksOn(t, to, { recoveryMs });
    for (const lock of held.filter(Boolean)) {
      const rival = await second.tryAcquire(lock.name).catch((error) => assert.match(error.message, /recoveryMs/));
      await rival?.release();
      if (rival && lock.isHeld()) return "two holders";
    }
    return "kept";
  };
  return [await outcomeWith(), await outcomeWith(0)];
}

function worstOf(findings: readonly Finding[]): Finding["verdict"] {
  return (
    (["broken", "unsafe", "unknown"] as const).find((each) => findings.some((one) => one.verdict === each)) ?? "good"
  );
}

for (const { what, options, setUp, usesReplica = false, guarded, ...expected } of ROWS) {
  test(`${what}: doctor says ${expected.verdict}, and the outcome is ${expected.outcome}`, async (t) => {
    const stage = await stageOn(t, options);
    const { primary } = stage;
    const replica = (await setUp(stage)) ?? undefined;
    const [from, to] = usesReplica ? [replica.server, primary] : [primary, replica?.server ?? primary];
    const findings = await diagnose(`${from.url}?commandTimeoutMs=3000&recoveryMs=0`);
    const byDefault = worstOf(await diagnose(`${from.url}?commandTimeoutMs=3000`));
    const text = findings.map(({ verdict, found, advice }) => `${verdict}: ${found}: ${advice}`).join("\n");
    const verdict = worstOf(findings);
    await untilRow(from, "SELECT FROM pg_stat_activity WHERE usename = 'app' HAVING count(*) = 0", 5_000);
    assert.deepEqual(
      await from.query(
        "SELECT FROM holdfast.names UNION ALL SELECT FROM holdfast.losses WHERE request_id !~ '^server '",
      ),
      [],
    );

    const [outcomeByDefault, outcome] = await failOver(t, from, to, usesReplica ? undefined : replica);
    assert.deepEqual([byDefault, outcomeByDefault], guarded ? [guarded, "kept"] : [expected.verdict, expected.outcome]);
    assert.ok(AGREEING[verdict].includes(outcome), `${outcome}, although doctor said:\n${text}`);
    assert.deepEqual({ verdict, outcome }, { verdict: expected.verdict, outcome: expected.outcome }, text);
    assert.match(text, expected.says);
  });
}

test("errors name a full disk, and locks work again once there is space", async (t) => {
  const { primary } = await stageOn(t, { diskMb: 100 });
  const locks = await locksOn(t, primary);
  const free = await primary.fillDisk();
  assert.match((await rejectsWith("ENGINE_UNAVAILABLE", locks.tryAcquire("name"))).message, /disk is full/);
  await free();
  await locks.request("name", () => {});
  // Now the tables have pages with room for a write.
  await diagnose(primary.url);
  await primary.fillDisk();
  assert.match((await diagnose(primary.url)).find(({ verdict }) => verdict === "broken")?.advice ?? "", /disk is full/);
});

test("errors name a server that does not accept connections yet", async (t) => {
  const { standby } = await stageOn(t);
  const { server } = await standby();
  await server.query("ALTER SYSTEM SET hot_standby = off");
  // It never becomes ready, so this rejects when the server is stopped.
  server.restart().catch(() => {});
  await eventually(30_000, "the server refuses logins", () =>
    server.query("SELECT").then(
      () => false,
      ({ code }) => code === "57P03",
    ),
  );
  assert.match((await rejectsWith("ENGINE_UNAVAILABLE", connect(server.url))).message, /starting up, recovering/);
  assert.match((await diagnose(server.url))[0]?.advice ?? "", /^the server is starting up/);
});
