/** The postgres engine under test, on a private PostgreSQL. */
import { PGlite } from "@electric-sql/pglite";
import { Pool } from "pg";
import makePostgresJs from "postgres";
import { startFaultProxy, type FaultProxy } from "../../../servers/fault-proxy.ts";
import { startPgbouncer } from "../../../servers/pgbouncer.ts";
import { startPostgres, type PostgresServer, type PostgresServerOptions } from "../../../servers/postgres.ts";
import { systemClock, type Clock } from "../../../src/runtime/clock.ts";
import type { Traits } from "../../../src/core/contract/engine.ts";
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import type { LeaseStore } from "../../../src/core/contract/lease-store.ts";
import { fromUrl, postgresStore, type PostgresOptions } from "../../../src/engines/postgres/index.ts";
import { connect, type LeaseOptions, type LockManager } from "../../../src/index.ts";
import { Faults, FaultyStore } from "../../../engine-kit/faulty-store.ts";
import type { Subject } from "../../../engine-kit/subject.ts";
import { faultsWithoutServer } from "./memory.ts";
import { ServerProbe } from "../../support/server-probe.ts";

const TTL_MS = 2_000;

export const POSTGRES_TRAITS: Traits = {
  engine: "postgres",
  fair: true,
  shared: true,
  limits: true,
  weights: true,
  steal: true,
  minHold: true,
  handOver: true,
  lease: "lease",
  wakeups: "push",
  scope: "network",
  survivesRestart: true,
  survivesFailover: false,
  survivesClockJump: false,
};

/** The engine's connection options; `port` is that of the proxy in front of it. */
type Reach = (server: PostgresServer, port: number) => Promise<{ options: PostgresOptions; end(): Promise<void> }>;

const byUrl: Reach = async (server, port) => ({
  options: { url: throughPort(server.url, port) },
  end: async () => {},
});

const byPool: Reach = async (server, port) => {
  const pool = new Pool({ connectionString: throughPort(server.url, port) });
  return { options: { pool }, end: () => pool.end() };
};

const byPostgresJs: Reach = async (server, port) => {
  const sql = makePostgresJs(throughPort(server.url, port));
  return { options: { sql }, end: () => sql.end() };
};

const throughPgbouncer: Reach = async (_, port) => {
  const pooler = await startPgbouncer({ port });
  return { options: { url: pooler.url }, end: () => pooler.stop() };
};

function throughPort(url: string, port: number): string {
  const through = new URL(url);
  through.port = String(port);
  return through.href;
}

interface Changes {
  /** The traits that differ from those of a URL. */
  readonly traits?: Partial<Traits>;
  readonly server?: PostgresServerOptions;
}

function postgresSubject(name: string, reach: Reach, changes: Changes = {}): Subject {
  let server: PostgresServer | undefined;
  let proxy: FaultProxy | undefined;
  let reached: Awaited<ReturnType<Reach>> | undefined;
  let wakeupsDropped = false;
  const probe = new ServerProbe("postgres");
  const running = (): PostgresServer => {
    if (server === undefined) throw new Error("the server has not been started");
    return server;
  };
  const open = (clock: Clock, defaults?: LeaseOptions): Promise<LockManager> => {
    if (reached === undefined) throw new Error("the server has not been started");
    const store = postgresStore({ ...reached.options, clock });
    return connect(
      new LeaseEngine(
        dropEventsWhile(store, () => wakeupsDropped),
        clock,
      ),
      defaults,
    );
  };
  return {
    name,
    traits: { ...POSTGRES_TRAITS, ...changes.traits },
    async start() {
      server = await startPostgres({ ...changes.server, settings: { shared_preload_libraries: "pg_stat_statements" } });
      await server.query("CREATE EXTENSION pg_stat_statements");
      proxy = await startFaultProxy(server.port);
      reached = await reach(server, proxy.port);
    },
    probe: () => probe.write([running()]),
    async stop() {
      await probe.close();
      await reached?.end();
      await proxy?.close();
      await server?.stop();
    },
    connect: (defaults) => open(systemClock, defaults),
    url: () => running().url,
    hooks: {
      connectWithClock: open,
      connectNowhere: () => connect(fromUrl("postgres://127.0.0.1:1/nowhere")),
      freezeServer: async () => running().freeze(),
      thawServer: async () => running().thaw(),
      async cutConnections() {
        proxy?.reset();
      },
      restartServer: () => running().restart(),
      async killServer() {
        await running().kill();
        return () => running().restart();
      },
      async dropWakeups() {
        wakeupsDropped = true;
        return async () => {
          wakeupsDropped = false;
        };
      },
      async loseReplies() {
        proxy?.set({ toClient: "drop" });
        return async () => {
          // A connection that lost a reply is unusable, and the engine abandons it.
          proxy?.set({ toClient: "pass" });
        };
      },
      async countCommands() {
        const [row] = await running().query("SELECT sum(calls) AS calls FROM pg_stat_statements WHERE toplevel");
        return Number(row?.["calls"]);
      },
    },
    ttlMs: TTL_MS,
    dropsDisconnectedWaiters: changes.traits?.wakeups !== "recheck",
    whyNot: { loseSession: "its leases are its own, not a session's" },
  };
}

/** The store, with its events dropped while `deaf` returns true. */
function dropEventsWhile(store: LeaseStore, deaf: () => boolean): LeaseStore {
  const open = store.open.bind(store);
  store.open = (events) =>
    open({
      ...events,
      granted: (requestId, token) => !deaf() && events.granted(requestId, token),
      check: (requestId) => !deaf() && events.check(requestId),
      checkAll: () => !deaf() && events.checkAll(),
    });
  return store;
}

/** PostgreSQL inside this process. */
function pgliteSubject(): Subject {
  const faults = new Faults();
  let database: PGlite | undefined;
  const open = (clock: Clock, defaults?: LeaseOptions): Promise<LockManager> => {
    if (database === undefined) throw new Error("PGlite has not been started");
    const store = new FaultyStore(postgresStore({ pglite: database, clock }), faults, clock);
    return connect(new LeaseEngine(store, clock), defaults);
  };
  return {
    name: "postgres in PGlite",
    traits: { ...POSTGRES_TRAITS, scope: "process" },
    async start() {
      database = await PGlite.create();
    },
    async stop() {
      await database?.close();
    },
    connect: (defaults) => open(systemClock, defaults),
    url: () => "memory:",
    ttlMs: TTL_MS,
    ...faultsWithoutServer(faults, open),
  };
}

export const subjects: readonly Subject[] = [postgresSubject("postgres by URL, pg", byUrl)];

/** Other drivers and poolers. Each has its own long test file. */
export const POOL: Subject = postgresSubject("postgres through a pool, pg", byPool);
export const POSTGRES_JS: Subject = postgresSubject("postgres through postgres.js", byPostgresJs);
export const PGBOUNCER: Subject = postgresSubject("postgres behind PgBouncer in transaction mode", throughPgbouncer, {
  traits: { wakeups: "recheck" },
});
export const PGLITE: Subject = pgliteSubject();
