/** The adapter for PGlite, which runs PostgreSQL in this process. Its only session belongs to the application. */
import { EndNotifier } from "../../clients/sql/connection.ts";
import { yieldToEventLoop } from "../../runtime/clock.ts";
import { ClientClosedError } from "../../runtime/closed-client.ts";
import { ConfigError } from "../../runtime/errors.ts";
import type { Connection, Driver, Values } from "./connection.ts";

/** An instance of `PGlite`. */
export interface Pglite {
  query(text: string, values?: unknown[]): Promise<{ readonly rows: unknown[] }>;
  exec(text: string): Promise<unknown>;
  listen(channel: string, heard: (payload: string) => void): Promise<() => Promise<void>>;
}

export function pglite(database: Pglite): Driver {
  if (typeof database.exec !== "function") throw new ConfigError("pglite must be an instance of PGlite");
  return {
    singleSession: true,
    async connect() {
      // A failed statement ends its connection, so the next attempt arrives here.
      if ("closed" in database && database.closed === true) throw new ClientClosedError("PGlite instance");
      return new PgliteConnection(database);
    },
  };
}

class PgliteConnection extends EndNotifier implements Connection {
  readonly serverProcess = undefined;
  readonly #database: Pglite;
  #listener: ((payload: string) => void) | undefined;
  #subscription: ReturnType<Pglite["listen"]> | undefined;

  constructor(database: Pglite) {
    super();
    this.#database = database;
  }

  async run(text: string, values: Values = []): Promise<string | null> {
    try {
      const { rows } = await this.#database.query(text, [...values]);
      return (rows as { answer?: string | null }[])[0]?.answer ?? null;
    } finally {
      // PGlite responds without I/O. A program that locks in a loop must yield, or its other locks would not be renewed.
      await yieldToEventLoop();
    }
  }

  async runScript(text: string): Promise<void> {
    await this.#database.exec(text);
  }

  async listen(channel: string, listener: (payload: string) => void): Promise<void> {
    this.#listener = listener;
    await (this.#subscription ??= this.#database.listen(channel, (payload) => this.#listener?.(payload)));
  }

  destroy(): void {
    this.#subscription?.then((unsubscribe) => unsubscribe()).catch(() => {});
    this.#subscription = undefined;
    this.notifyEnd();
  }
}
