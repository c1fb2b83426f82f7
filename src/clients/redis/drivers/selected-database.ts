/**
 * Determines the database of the application's client. node-redis keeps `select()` private, and neither it nor ioredis
 * notices a raw SELECT. The client therefore runs CLIENT INFO or, where that is unavailable, writes a key that Holdfast
 * must find. These are the only commands that an engine sends through the application's client.
 */
import { ConfigError } from "../../../runtime/errors.ts";
import { withTimeout } from "../../../runtime/timeouts.ts";
import { type Adopt, type Command, type Connection, DeferredConnection, type SourceSettings } from "../connection.ts";
import {
  isUnavailableCommand,
  RedisConnectionLostError,
  RedisOutcomeUnknownError,
  replyCode,
  translate,
} from "../errors.ts";
import { closesConnection } from "../topology/proxy.ts";

const CLIENT_INFO: Command = ["client", "info"];
const PROBE_TTL_MS = 60_000;

export interface ApplicationClient {
  /** The server's address, for messages. */
  readonly address: string;
  /** The start of a key that the account may write, as a command must contain it. */
  readonly prefix: string;
  /** The database according to the driver. */
  readonly assumed: () => number;
  /** The database that its next connection will use. Undefined if it is connected or closed. */
  readonly upcoming?: () => number | undefined;
  readonly isClosed: () => boolean;
  readonly isSubscriber: () => boolean;
  readonly send: Connection["send"];
}

/** The result of a lookup, and what the driver assumed at that time. */
interface Found {
  readonly database: number;
  readonly assumed: number;
}

/** Opens connections to the database of the application's client, which it determines once. */
export class SelectedDatabase {
  readonly #client: ApplicationClient;
  readonly #settings: SourceSettings;
  #lookup: Promise<void> | undefined;
  #found: Found | undefined;

  constructor(client: ApplicationClient, settings: SourceSettings) {
    this.#client = client;
    this.#settings = settings;
  }

  /** Reliable once a connection has been ready. A selection that the driver records later replaces the result. */
  get current(): number {
    const assumed = this.#client.assumed();
    if (this.#found !== undefined && this.#found.assumed !== assumed) this.#found = { database: assumed, assumed };
    return this.#found?.database ?? assumed;
  }

  /** The server may be down, so the lookup belongs to a connection attempt, which may reject with `ConfigError`. */
  open(openIn: (database: number) => Connection): Connection {
    const open = (): Connection => openIn(this.current);
    return new DeferredConnection(async (adopt) => {
      // Another attempt may fail for a reason of its own, such as its deadline.
      while (this.#lookup !== undefined) await this.#lookup.catch(() => {});
      this.#found ??= this.#withoutAsking();
      if (this.#found !== undefined) return await adopt(open());
      this.#lookup = this.#lookUp(open, adopt).finally(() => (this.#lookup = undefined));
      return await this.#lookup;
    });
  }

  /** A client without a connection would refuse a command or delay it. A lazy one would connect, and stay open. */
  #withoutAsking(): Found | undefined {
    const database = this.#client.upcoming?.();
    return database === undefined ? undefined : { database, assumed: this.#client.assumed() };
  }

  /** Keeps its connection if the driver was right, because the server may have no room for another. */
  async #lookUp(open: () => Connection, adopt: Adopt): Promise<void> {
    const assumed = this.#client.assumed();
    const { own, hasClientInfo } = await this.#connect(open, adopt);
    // The client may have lost its connection in the meantime.
    this.#found = this.#withoutAsking();
    if (this.#found === undefined) {
      const reported = hasClientInfo ? databaseIn(await this.#ask(CLIENT_INFO)) : undefined;
      if (reported === undefined) await this.#requireSameDatabase(own);
      this.#found = { database: reported ?? assumed, assumed };
    }
    if (this.current !== assumed) await adopt(open());
  }

  /** Tries CLIENT INFO on a connection of Holdfast's, because a proxy would close the application's on it. */
  async #connect(open: () => Connection, adopt: Adopt): Promise<{ own: Connection; hasClientInfo: boolean }> {
    const trial = (connection: Connection): Promise<unknown> => connection.send(CLIENT_INFO);
    const own = await adopt(open());
    try {
      await this.#inTime(trial(own));
      return { own, hasClientInfo: true };
    } catch (error) {
      if (isUnavailableCommand(error) || replyCode(error) === "ERR") return { own, hasClientInfo: false };
      if (!(translate(error, []) instanceof RedisConnectionLostError)) throw error;
    }
    const isProxy = await closesConnection(open, trial, this.#settings);
    return { own: await adopt(open()), hasClientInfo: !isProxy };
  }

  /** Rejects with `ConfigError` unless `own` finds a key that the application's client has written. */
  async #requireSameDatabase(own: Connection): Promise<void> {
    const { address, prefix } = this.#client;
    const key = `${prefix}probe:${Buffer.from(this.#settings.clock.randomBytes(16)).toString("hex")}`;
    try {
      await this.#ask(["set", key, "1", "px", String(PROBE_TTL_MS)]);
      if (Number(await this.#inTime(own.send(["del", key]))) === 1) return;
    } catch (error) {
      if (!isUnavailableCommand(error)) throw error;
    }
    throw new ConfigError(
      `the client of ${address} has selected a database that Holdfast cannot determine. ` +
        `Pass the database as an option of the client and allow SET and DEL on ${prefix}*, or allow CLIENT INFO. ` +
        "After a failover or a flush at this moment, try again.",
    );
  }

  /** Sends a command through the application's client. */
  async #ask(command: Command): Promise<unknown> {
    const client = this.#client;
    const problem = (state: string, advice = "Pass another client, or a URL."): string =>
      `Holdfast cannot determine the database of the client of ${client.address}, which ${state}. ${advice}`;
    if (client.isClosed())
      throw new ConfigError(
        problem("is closed", "Connect the lock manager before you close the client, or use a URL."),
      );
    let reply: unknown;
    try {
      const silence = problem("does not reply, as during a blocking command such as BLPOP");
      reply = await this.#inTime(client.send(command), silence);
    } catch (error) {
      // Only a subscriber in RESP3 accepts other commands.
      const isRefused = client.isSubscriber() && !(error instanceof RedisOutcomeUnknownError);
      throw isRefused ? new ConfigError(problem("is a subscriber")) : error;
    }
    // Neither driver records an open MULTI, so this reply is the first sign of it.
    if (String(reply) !== "QUEUED") return reply;
    const advice = "Its EXEC will return an extra reply. Connect before MULTI, or pass another client or a URL.";
    throw new ConfigError(problem("is in a transaction", advice));
  }

  /** Ends before the connection attempt does, whose error could not name the cause. */
  #inTime(reply: Promise<unknown>, silence?: string): Promise<unknown> {
    const { clock, connectTimeoutMs } = this.#settings;
    const timeoutMs = connectTimeoutMs / 2;
    const timedOut = () => new RedisOutcomeUnknownError(silence ?? `no reply within ${timeoutMs} ms`);
    return withTimeout(clock, timeoutMs, reply, timedOut);
  }
}

function databaseIn(clientInfo: unknown): number | undefined {
  const database = / db=(\d+) /.exec(String(clientInfo))?.[1];
  return database === undefined ? undefined : Number(database);
}
