/** One server of each kind, started when a consumer asks for it. */
import { join } from "node:path";
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";
import { startZooKeeper } from "../../servers/zookeeper.ts";
import type { EngineName } from "./consumers.ts";

interface Server {
  readonly url: string;
  stop(): Promise<void>;
}

export class Servers {
  readonly #started = new Map<EngineName, Promise<Server>>();
  readonly #folder: string;
  #files = 0;

  /** Lock files are made in `folder`. */
  constructor(folder: string) {
    this.#folder = folder;
  }

  async urlFor(engine: EngineName): Promise<string> {
    if (engine === "memory") return "memory:";
    if (engine === "sqlite") return `sqlite:${join(this.#folder, `locks-${this.#files++}.db`)}`;
    const server = this.#started.get(engine) ?? STARTERS[engine]();
    this.#started.set(engine, server);
    return (await server).url;
  }

  async stop(): Promise<void> {
    await Promise.all(
      [...this.#started.values()].map(async (server) => await (await server.catch(() => undefined))?.stop()),
    );
  }
}

const STARTERS: Readonly<Record<Exclude<EngineName, "memory" | "sqlite">, () => Promise<Server>>> = {
  redis: startRedis,
  mysql: startMariadb,
  postgres: startPostgres,
  zookeeper: startZooKeeper,
};
