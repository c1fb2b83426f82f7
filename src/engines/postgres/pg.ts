/** The `pg` library. Connections of our own are made from a URL, or as a user's pool makes its own. */
import type { ConnectionOptions } from "node:tls";
import { ConfigError } from "../../runtime/errors.ts";
import type { Connection, Driver } from "./connection.ts";

/** A `Pool` of `pg`: only its settings and its class of clients are used. It may be exhausted, and is never closed. */
export interface PgPool {
  readonly options: object;
}

export interface PgSettings {
  readonly connectionString: string;
  readonly ssl?: ConnectionOptions | undefined;
}

/** The part of a `pg` client that is used here. */
interface PgClient {
  connect(): Promise<unknown>;
  query(query: object | string): Promise<{ readonly rows?: readonly { readonly answer?: string | null }[] }>;
  on(event: "error" | "end", listener: () => void): unknown;
  on(event: "notification", listener: (message: { channel: string; payload?: string }) => void): unknown;
  readonly processID?: number | null;
  readonly connection: { readonly stream: { destroy(): void; ref?(): void; unref?(): void } };
}

type PgClientClass = new (options: object) => PgClient;

export function pgByUrl(settings: PgSettings): Driver {
  return {
    singleSession: false,
    async connect(withinMs) {
      return await open(await installedClient(), settings, withinMs);
    },
  };
}

/** The import stands in a `try`: a bundler then accepts that the library is not installed. */
async function installedClient(): Promise<PgClientClass> {
  try {
    const { default: pg } = await import("pg");
    return pg.Client as unknown as PgClientClass;
  } catch (error) {
    throw new ConfigError("the postgres engine needs the package pg: npm install pg", { cause: error });
  }
}

/** Errors: `ConfigError` when `pool` is no pool. */
export function pgByPool(pool: PgPool): Driver {
  const Client = "Client" in pool ? pool.Client : undefined;
  if (typeof Client !== "function") throw new ConfigError("`pool` is not a Pool of the package pg");
  // The options are read anew for each connection: a pool's password may change while it is in use.
  return { singleSession: false, connect: (withinMs) => open(Client as PgClientClass, pool.options, withinMs) };
}

async function open(Client: PgClientClass, options: object, withinMs: number): Promise<Connection> {
  const connection = new PgConnection(new Client({ ...options, connectionTimeoutMillis: withinMs }));
  try {
    await connection.open();
    return connection;
  } catch (error) {
    connection.destroy();
    throw error;
  }
}

class PgConnection implements Connection {
  readonly #client: PgClient;
  #underWay = 0;
  #hasEnded = false;
  readonly #onEnd: (() => void)[] = [];

  constructor(client: PgClient) {
    this.#client = client;
    client.on("error", () => this.#ended());
    client.on("end", () => this.#ended());
  }

  get serverProcess(): number | undefined {
    return this.#client.processID ?? undefined;
  }

  async open(): Promise<void> {
    await this.#client.connect();
    this.#client.connection.stream.unref?.();
  }

  async run(text: string, values: readonly (string | null)[], prepareAs: string): Promise<string | null> {
    const name = prepareAs === "" ? {} : { name: prepareAs };
    const { rows } = await this.#whileReferenced(this.#client.query({ ...name, text, values: [...values] }));
    return rows?.[0]?.answer ?? null;
  }

  async runScript(text: string): Promise<void> {
    await this.#whileReferenced(this.#client.query(text));
  }

  async listen(channel: string, heard: (payload: string) => void): Promise<void> {
    this.#client.on("notification", (message) => {
      if (message.channel === channel) heard(message.payload ?? "");
    });
    await this.runScript(`LISTEN ${channel}`);
  }

  onEnd(ended: () => void): void {
    if (this.#hasEnded) ended();
    else this.#onEnd.push(ended);
  }

  destroy(): void {
    this.#client.connection.stream.destroy();
  }

  /** A connection keeps the process alive only while it is asked something. */
  async #whileReferenced<T>(work: Promise<T>): Promise<T> {
    const { stream } = this.#client.connection;
    if (this.#underWay++ === 0) stream.ref?.();
    try {
      return await work;
    } finally {
      if (--this.#underWay === 0) stream.unref?.();
    }
  }

  #ended(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    for (const ended of this.#onEnd) ended();
  }
}
