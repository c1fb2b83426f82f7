/** The servers of one engine, and their load counters. */
import { globSync, readFileSync } from "node:fs";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { temporaryDirectory } from "../servers/exit-cleanup.ts";
import { startMariadb } from "../servers/mariadb.ts";
import { startPostgres } from "../servers/postgres.ts";
import { startRedis } from "../servers/redis.ts";
import { startZooKeeper } from "../servers/zookeeper.ts";
import { calibrate } from "./calibration.ts";
import { nodeCommand, pin, startProgram } from "./program.ts";

/** The latency of `distantUrl` in the sections that compare libraries. */
export const ROUND_TRIP_MS = 1;

export interface Store {
  readonly url: string;
  /** The same store with added latency. Equals `url` without a server. */
  readonly distantUrl: string;
  /** Commands so far, as the servers count them. Redis includes the commands inside scripts. */
  commands(): Promise<number>;
  /** Serial round trips through `distantUrl` so far. */
  roundTrips(): Promise<number>;
  /** Adjusts the delay of `distantUrl` to a total of `targetMs`, and resolves to the measured round trip. */
  calibrate(targetMs: number): Promise<number>;
  /** The URL of this store behind other relays. */
  urlThrough(startRelay: (port: number) => Promise<number>): Promise<string>;
  cpuMs(): number;
  stop(): Promise<unknown>;
}

interface Started {
  readonly server: { readonly port: number; readonly pid: number; stop(): Promise<void> };
  readonly url: string;
  readonly commands: () => Promise<unknown>;
}

async function redis(durable: boolean): Promise<Started> {
  const server = await startRedis({ open: true, durable });
  const commands = async () =>
    /total_commands_processed:(\d+)/.exec(String(await server.command("INFO", "stats")))?.[1];
  return { server, url: server.url, commands };
}

async function postgres(disk: boolean): Promise<Started> {
  const settings = { shared_buffers: "128MB", max_connections: "500", shared_preload_libraries: "pg_stat_statements" };
  const server = await startPostgres({ disk, settings });
  await server.query("CREATE EXTENSION pg_stat_statements");
  const commands = async () =>
    (await server.query("SELECT sum(calls) AS n FROM pg_stat_statements WHERE toplevel"))[0]?.["n"];
  return { server, url: server.url, commands };
}

async function mysql(disk: boolean): Promise<Started> {
  const server = await startMariadb({ disk, settings: ["innodb-buffer-pool-size=128M", "max-connections=500"] });
  const commands = async () => (await server.query("SHOW GLOBAL STATUS LIKE 'Questions'"))[0]?.["Value"];
  return { server, url: server.adminUrl, commands };
}

async function zookeeper(): Promise<Started> {
  const server = await startZooKeeper({ anonymous: true, tickTimeMs: 2_000 });
  const commands = async () => /Received: (\d+)/.exec(await text(connect(server.port, "127.0.0.1").end("srvr")))?.[1];
  return { server, url: `zookeeper://${server.address}/holdfast`, commands };
}

const STARTERS: Record<string, ((disk: boolean) => Promise<Started>)[]> = {
  redis: [() => redis(false)],
  "redis-durable": [() => redis(true)],
  redlock: Array.from({ length: 5 }, () => () => redis(false)),
  postgres: [postgres],
  mysql: [mysql],
  zookeeper: [zookeeper],
};

export interface StoreOptions {
  /** For rates: the servers commit to disk and stay on one core. Counts and CPU ratios need neither. */
  readonly isTimed: boolean;
  readonly delayMs: number;
}

export async function startStore(engine: string, { isTimed, delayMs }: StoreOptions): Promise<Store> {
  const started = await Promise.all((STARTERS[engine] ?? []).map((start) => start(isTimed)));
  let url = started.map((each) => each.url).join() || "memory:";
  if (engine === "redlock") url = `redlock:${url}?bootstrap=true`;
  if (engine === "sqlite") url = `sqlite:${(await temporaryDirectory("bench")).path}/locks.db`;
  const relay = startProgram(nodeCommand("latency-program.ts"));
  if (isTimed) for (const { pid } of [relay, ...started.map(({ server }) => server)]) pin(pid, "server");
  await relay.ask("delay", delayMs);
  const urlThrough = async (startRelay: (port: number) => Promise<number>): Promise<string> => {
    const ports = new Map<string, number>();
    for (const { server } of started) ports.set(String(server.port), await startRelay(server.port));
    return url.replaceAll(/(?<=127\.0\.0\.1:)\d+/g, (port) => String(ports.get(port)));
  };
  const distantUrl = await urlThrough((port) => relay.ask<number>("relay", port));
  let readings = 0;
  const threadCpuMs = new Map<string, number>();
  return {
    url,
    distantUrl,
    async commands() {
      const counts = await Promise.all(started.map(({ commands }) => commands()));
      readings++;
      return counts.reduce((sum: number, count) => sum + Number(count) - readings, 0);
    },
    roundTrips: () => relay.ask<number>("count"),
    calibrate: (targetMs) => calibrate(relay, targetMs),
    urlThrough,
    cpuMs() {
      for (const { server } of started) readCpu(String(server.pid), threadCpuMs);
      return [...threadCpuMs.values()].reduce((sum, ms) => sum + ms, 0);
    },
    stop: () => (relay.stop(), Promise.all(started.map(({ server }) => server.stop()))),
  };
}

/** Updates the CPU time of every thread of a process and its children. Linux only. */
function readCpu(pid: string, threadCpuMs: Map<string, number>): void {
  for (const thread of globSync(`/proc/${pid}/task/*`)) {
    try {
      threadCpuMs.set(thread, Number.parseInt(readFileSync(`${thread}/schedstat`, "utf8")) / 1e6);
      for (const child of readFileSync(`${thread}/children`, "utf8").match(/\d+/g) ?? []) readCpu(child, threadCpuMs);
    } catch {
      // The thread has exited, and keeps its last reading.
    }
  }
}
