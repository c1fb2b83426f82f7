/** Runs commands with a timeout and retries, on the application's client or on one that this connection owns. */
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { ClientClosedError } from "../../runtime/closed-client.ts";
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import { ReconnectLimit } from "../../runtime/reconnect-limit.ts";
import { withTimeout } from "../../runtime/timeouts.ts";
import { checkDriver, type Client, type Db, type Driver, loadMongodb } from "./driver.ts";
import { classify, isNotConnected, isServerReply, NoReply, toError } from "./errors.ts";
import type { ClientArguments, MongodbClientLike, ResolvedOptions } from "./options.ts";
import { OwnClient } from "./own-client.ts";
import { type PoolShare, shareOf } from "./pool-share.ts";

/** A firewall may have dropped the sockets of a client that was idle this long. */
const IDLE_MS = 1_000;
/** The timeout of an idle client's first attempt. */
const DEAD_SOCKET_MS = 2_000;
/** Few, so that a refused connection fails quickly. */
const MAX_NETWORK_RETRIES = 2;
/** The server gives up this much before the client, so that a missing majority is a reply and not a dead socket. */
const REPLY_MARGIN_MS = 500;
/** A command fails this much before the record engine's equal timeout, whose error would not name the cause. */
const ERROR_MARGIN_MS = 10;
/** Shared, because the default reason would capture a stack for every command. */
const FINISHED = new Error("the attempt has finished");

/** A function is called for each attempt, with the time that the server may take. */
type Command = Readonly<Record<string, unknown>> | ((maxTimeMs: number) => object);

interface RunOptions {
  /** For all attempts together. Default: `commandTimeoutMs`. */
  readonly timeoutMs?: number;
  /** Prevents further attempts. One in progress continues, because canceling it would close its socket. */
  readonly signal?: Pick<AbortSignal, "aborted"> | undefined;
}

export class Connection {
  readonly options: ResolvedOptions;
  /** Set by `checkServer`. */
  isReplicated: boolean = false;
  /** Called when the client's sockets appear to be dead. */
  onSilence: (() => void) | undefined;
  readonly #reconnectLimit: ReconnectLimit;
  #driver: Driver | undefined;
  #own: OwnClient | undefined;
  #borrowed: Client | undefined;
  #repliedAtMs: number | undefined;
  /** An attempt has timed out since the last success. The server may be slow, so the next ones are not shortened. */
  #hasTimedOut = false;
  #isClosed = false;
  #abandoned: AbortSignal | undefined;

  constructor(options: ResolvedOptions) {
    this.options = options;
    this.#reconnectLimit = new ReconnectLimit(options.clock);
  }

  /** That of the latest client. Undefined before the first call to `db`. */
  get share(): PoolShare | undefined {
    return this.#client && shareOf(this.#client, this.#own !== undefined);
  }

  /** Connects if necessary. */
  async db(): Promise<Db> {
    const { source, database } = this.options;
    if (typeof source !== "function") {
      // Not cached, because Mongoose replaces its client when the application reconnects.
      const db = await borrow(source);
      this.#assertOpen();
      this.#borrowed = db.client;
      return database === undefined ? db : db.client.db(database);
    }
    this.#driver ??= await loadMongodb();
    this.#assertOpen();
    const { client, connected } =
      this.#own?.isClosed === false ? this.#own : await this.#newClient(this.#driver, source);
    await connected;
    return checkDriver(client.db(database));
  }

  /** The command must be idempotent: it is sent again after a dead socket or a change of primary. */
  async run<Reply>(command: Command, options: RunOptions = {}): Promise<Reply> {
    const { clock, commandTimeoutMs } = this.options;
    const { timeoutMs = commandTimeoutMs, signal } = options;
    const untilMs = clock.monotonicMs() + timeoutMs - ERROR_MARGIN_MS;
    const wasIdle = !this.#hasTimedOut && this.#silenceMs() > IDLE_MS && timeoutMs > 2 * DEAD_SOCKET_MS;
    const backoff = new Backoff(clock, 20, 200);
    for (let attempt = 0, networkRetries = 0; ; attempt++) {
      const isShortened = wasIdle && attempt === 0;
      try {
        return (await this.#attempt(command, isShortened ? clock.monotonicMs() + DEAD_SOCKET_MS : untilMs)) as Reply;
      } catch (error) {
        // The driver keeps no copy of the options from which a client of our own could be created.
        if (this.#borrowed !== undefined && isNotConnected(error)) throw new ClientClosedError("MongoClient");
        const failure = classify(error);
        const mayRetry =
          failure === "step-down" ||
          // Holdfast's own client has already waited for `connectTimeoutMs`.
          (failure === "no-primary" && this.#own === undefined) ||
          (failure === "timeout" && isShortened) ||
          (failure === "network" && networkRetries++ < MAX_NETWORK_RETRIES);
        const delayMs = attempt === 0 ? 0 : backoff.next();
        // Another attempt needs time too, or its timeout would hide this error.
        if (!mayRetry || clock.monotonicMs() + 2 * delayMs >= untilMs) throw toError(error, timeoutMs);
        if (delayMs > 0) await sleep(clock, delayMs);
        if (signal?.aborted) throw toError(error, timeoutMs);
      }
    }
  }

  /** Once `abandoned` aborts, the connection behaves as if it were closed, until this is called again. */
  disconnectOn(abandoned: AbortSignal | undefined): void {
    this.#abandoned = abandoned;
    abandoned?.addEventListener("abort", () => void this.#own?.close());
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#own?.close();
  }

  get #client(): Client | undefined {
    return this.#own?.client ?? this.#borrowed;
  }

  /** Resolves when the client has connected. One that fails to connect closes itself. */
  #newClient(driver: Driver, clientArguments: ClientArguments): Promise<OwnClient> {
    return this.#reconnectLimit.attempt(async () => {
      const own = new OwnClient(driver, clientArguments, this.#own?.replicaSet);
      this.#own = own;
      await own.connected;
      return own;
    });
  }

  async #attempt(command: Command, untilMs: number): Promise<unknown> {
    const { clock } = this.options;
    const finished = new AbortController();
    let usedClient: Client | undefined;
    const send = async (): Promise<unknown> => {
      const db = await this.db();
      await shareOf(db.client, this.#own !== undefined).admit(finished.signal);
      usedClient = db.client;
      const leftMs = untilMs - clock.monotonicMs();
      const maxTimeMS = Math.max(1, Math.ceil(leftMs - Math.min(REPLY_MARGIN_MS, leftMs / 4)));
      const document = typeof command === "function" ? command(maxTimeMS) : command;
      return await db.command({ ...document, maxTimeMS }, { signal: finished.signal });
    };
    try {
      const expire = (): Error => new NoReply(this.#client?.topology?.description);
      const reply = await withTimeout(clock, Math.max(0, untilMs - clock.monotonicMs()), send(), expire);
      this.#repliedAtMs = clock.monotonicMs();
      this.#hasTimedOut = false;
      return reply;
    } catch (error) {
      if (isServerReply(error)) this.#repliedAtMs = clock.monotonicMs();
      if (classify(error) === "timeout") this.#hasTimedOut = true;
      if (usedClient !== undefined && usedClient === this.#client) this.#checkClient(error);
      throw error;
    } finally {
      finished.abort(FINISHED);
    }
  }

  /** Closes Holdfast's own client if `error` shows that it is useless. The next command creates another one. */
  #checkClient(error: unknown): void {
    // After a silent network failure, every pooled socket would cost another timeout.
    const isSilent = error instanceof NoReply && this.#silenceMs() > DEAD_SOCKET_MS;
    if (isSilent) this.onSilence?.();
    // A client cannot change its login.
    if (isSilent || classify(error) === "login") void this.#own?.close();
  }

  #silenceMs(): number {
    return this.#repliedAtMs === undefined ? 0 : this.options.clock.monotonicMs() - this.#repliedAtMs;
  }

  #assertOpen(): void {
    if (this.#isClosed || this.#abandoned?.aborted)
      throw new EngineUnavailableError("the connection to MongoDB is closed");
  }
}

type MongooseConnection = Extract<MongodbClientLike, { asPromise: unknown }> & { _parent?: MongooseConnection };

async function borrow(source: MongodbClientLike): Promise<Db> {
  const found = "asPromise" in source ? await whenOpen(source) : "db" in source ? source.db() : source;
  const db = found as Db | undefined;
  if (db === undefined) throw new ConfigError("the Mongoose connection is not open. Call mongoose.connect() first.");
  return checkDriver(db);
}

/** The result of `useDb()` opens with its parent, but its own `asPromise()` does not wait for that. */
async function whenOpen(connection: MongooseConnection): Promise<object | undefined> {
  if (connection["_parent"] !== undefined) await whenOpen(connection["_parent"]);
  return (await connection.asPromise()).db;
}
