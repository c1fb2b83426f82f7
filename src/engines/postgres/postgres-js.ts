/** The `postgres` library (postgres.js). Each of our connections is an instance of its own with one connection. */
import { ConfigError } from "../../runtime/errors.ts";
import type { Connection, Driver } from "./connection.ts";

/** An instance made by `postgres(…)`: only its settings are used. */
export interface PostgresJs {
  readonly options: object;
}

/** The part of an instance that is used here. */
interface Instance {
  unsafe(
    text: string,
    values?: unknown[],
    options?: { prepare: boolean },
  ): Promise<readonly { answer?: string | null }[]>;
  listen(
    channel: string,
    heard: (payload: string) => void,
    onListen: () => void,
    onError: () => void,
  ): Promise<unknown>;
  end(options: { timeout: number }): Promise<void>;
}

/** One connection that stays, needs no types, and keeps no process alive while it is idle. */
const OWN_OPTIONS = {
  max: 1,
  idle_timeout: null,
  max_lifetime: null,
  query_timeout: 0,
  fetch_types: false,
  types: {},
  no_subscribe: true,
  unref_sockets: true,
};

/** The import stands in a `try`: a bundler then accepts that the library is not installed. */
async function installedLibrary(): Promise<(options: object) => Instance> {
  try {
    const { default: make } = await import("postgres");
    return make;
  } catch (error) {
    throw new ConfigError("the package postgres is not installed: npm install postgres", { cause: error });
  }
}

export function postgresJs(sql: PostgresJs): Driver {
  return {
    singleSession: false,
    async connect(withinMs) {
      const make = await installedLibrary();
      const options = { ...sql.options, ...OWN_OPTIONS, connect_timeout: withinMs / 1_000 };
      const connection = new PostgresJsConnection(make(options));
      try {
        await connection.run("SELECT '' AS answer", [], "");
      } catch (error) {
        // The library would go on trying.
        connection.destroy();
        throw error;
      }
      return connection;
    },
  };
}

class PostgresJsConnection implements Connection {
  readonly serverProcess = undefined;
  readonly #instance: Instance;
  readonly #onEnd: (() => void)[] = [];

  constructor(instance: Instance) {
    this.#instance = instance;
  }

  async run(text: string, values: readonly (string | null)[], prepareAs: string): Promise<string | null> {
    const rows = await this.#instance.unsafe(text, [...values], { prepare: prepareAs !== "" });
    return rows[0]?.answer ?? null;
  }

  async runScript(text: string): Promise<void> {
    await this.#instance.unsafe(text);
  }

  async listen(channel: string, heard: (payload: string) => void): Promise<void> {
    let listens = false;
    // The library listens again by itself, but what was notified meanwhile is lost. So the first loss ends this connection. Version 3 of the
    // library tells of it only when it listens again.
    const lost = (): void => {
      if (listens) this.#end();
    };
    const listening = (): void => {
      lost();
      listens = true;
    };
    await this.#instance.listen(channel, heard, listening, lost);
  }

  onEnd(ended: () => void): void {
    this.#onEnd.push(ended);
  }

  destroy(): void {
    void this.#instance.end({ timeout: 0 });
  }

  #end(): void {
    this.destroy();
    for (const ended of this.#onEnd.splice(0)) ended();
  }
}
