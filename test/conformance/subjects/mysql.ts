/** The mysql engine under test, on a private MariaDB: by URL, and through an application's pool. */
import { createPool } from "mysql2/promise";
import { startFaultProxy, type FaultProxy } from "../../../servers/fault-proxy.ts";
import { startMariadb, type MariadbServer } from "../../../servers/mariadb.ts";
import { systemClock, type Clock } from "../../../src/runtime/clock.ts";
import type { Traits } from "../../../src/core/contract/engine.ts";
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import type { LeaseStore } from "../../../src/core/contract/lease-store.ts";
import { fromUrl, mysqlStore, type MysqlOptions } from "../../../src/engines/mysql/index.ts";
import { connect, type LeaseOptions, type LockManager } from "../../../src/index.ts";
import type { Subject } from "../../../engine-kit/subject.ts";
import { ServerProbe } from "../../support/server-probe.ts";

const TTL_MS = 2_000;

export const MYSQL_TRAITS: Traits = {
  engine: "mysql",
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
type Reach = (server: MariadbServer, port: number) => { options: MysqlOptions; end(): Promise<void> };

const byUrl: Reach = (server, port) => ({
  options: { url: throughPort(server.url, port) },
  end: async () => {},
});

const byPool: Reach = (server, port) => {
  const pool = createPool(throughPort(server.url, port));
  return { options: { pool }, end: () => pool.end() };
};

function throughPort(url: string, port: number): string {
  const through = new URL(url);
  through.port = String(port);
  return through.href;
}

function mysqlSubject(name: string, reach: Reach): Subject {
  let server: MariadbServer | undefined;
  let proxy: FaultProxy | undefined;
  let reached: ReturnType<Reach> | undefined;
  let wakeupsDropped = false;
  const probe = new ServerProbe("mysql");
  const running = (): MariadbServer => {
    if (server === undefined) throw new Error("the server has not been started");
    return server;
  };
  const open = (clock: Clock, defaults?: LeaseOptions): Promise<LockManager> => {
    if (reached === undefined) throw new Error("the server has not been started");
    const store = mysqlStore({ ...reached.options, clock });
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
    traits: MYSQL_TRAITS,
    async start() {
      server = await startMariadb();
      proxy = await startFaultProxy(server.port);
      reached = reach(server, proxy.port);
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
      connectNowhere: () => connect(fromUrl("mysql://127.0.0.1:1/nowhere")),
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
        // Each packet is one transaction or one statement; reads inside transactions are counted on top.
        const counters = "'Com_begin', 'Com_select', 'Com_insert'";
        const rows = await running().query(`SHOW GLOBAL STATUS WHERE Variable_name IN (${counters})`);
        return rows.reduce((sum, row) => sum + Number(row["Value"]), 0);
      },
    },
    ttlMs: TTL_MS,
    durableReleases: true,
    dropsDisconnectedWaiters: true,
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

export const subjects: readonly Subject[] = [
  mysqlSubject("mysql by URL, MariaDB", byUrl),
  mysqlSubject("mysql through a pool, MariaDB", byPool),
];
