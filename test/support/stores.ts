/** One store of each engine, for tests that run the same steps on all of them. Servers require a login. */
import { join } from "node:path";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";
import { startZooKeeper } from "../../servers/zookeeper.ts";

export const NETWORK_ENGINES = ["redis", "redlock", "postgres", "mysql", "zookeeper"];
export const SHARED_ENGINES = ["sqlite", ...NETWORK_ENGINES];
export const ENGINES = ["memory", ...SHARED_ENGINES];

export interface Store {
  readonly url: string;
  readonly servers: readonly { readonly port: number; readonly url: string }[];
  stop(): Promise<unknown>;
}

const STARTERS = { redis: startRedis, postgres: startPostgres, mysql: startMariadb, zookeeper: startZooKeeper };

export async function startStore(engine: string, options: object = {}): Promise<Store> {
  if (engine === "memory") return { url: `memory:${crypto.randomUUID()}`, servers: [], stop: async () => {} };
  if (engine === "sqlite") {
    const directory = await temporaryDirectory("store");
    return { url: `sqlite:${join(directory.path, "locks.db")}`, servers: [], stop: () => directory.remove() };
  }
  const starters = engine === "redlock" ? [startRedis, startRedis, startRedis] : [STARTERS[engine]];
  const servers = await Promise.all(starters.map((start) => start(options)));
  const urls = servers.map(({ url }) => url).join();
  return {
    url: engine === "redlock" ? `redlock:${urls}?bootstrap=true` : urls,
    servers,
    stop: () => Promise.all(servers.map((server) => server.stop())),
  };
}
