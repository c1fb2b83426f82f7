/** One connection of ours to the server: set up, one packet at a time, never hanging, never keeping the process alive. */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Clock } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import { beginConnection, type Connection, type ConnectionSettings, type Result } from "./client.ts";
import { isFatal, maySendAgain } from "./failure.ts";
import { allRows } from "./rows.ts";
import { packet, type Packet, type Prepared } from "./statements.ts";

export interface SessionFactory {
  readonly settings: ConnectionSettings;
  readonly clock: Clock;
  /** For connecting and setting up together, ms. */
  readonly timeoutMs: number;
}

/** What exclusion depends on, as `session.sql` has set it. MySQL and MariaDB each know one of the two names of the last settings. */
const RELIED_ON: ReadonlyMap<string, string> = new Map([
  ["autocommit", "ON"],
  ["completion_type", "NO_CHAIN"],
  ["sql_mode", "STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION"],
  ["sql_select_limit", "18446744073709551615"],
  ["tx_isolation", "READ-COMMITTED"],
  ["transaction_isolation", "READ-COMMITTED"],
  ["tx_read_only", "OFF"],
  ["transaction_read_only", "OFF"],
]);

export class Session {
  readonly #connection: Connection;
  #reject: ((error: unknown) => void) | undefined;
  #ended = false;
  #textOnly = false;
  #oneByOne = false;
  #onEnd: (() => void) | undefined;

  constructor(connection: Connection) {
    this.#connection = connection;
    connection.on("error", (error) => this.#end(error));
    connection.on("end", () => this.#end(undefined));
  }

  get ended(): boolean {
    return this.#ended;
  }

  /** Called once, when the connection is over for whatever reason; at once if it is over already. */
  onEnd(listener: () => void): void {
    if (this.#ended) listener();
    else this.#onEnd = listener;
  }

  /** Sets the session up. Rejects with `ConfigError` when a setting that exclusion depends on did not stay as it was set. */
  async setUp(): Promise<void> {
    const settings = allRows(await this.run(packet("session")));
    for (const { Variable_name: name, Value: value } of settings) {
      const expected = RELIED_ON.get(String(name));
      if (expected === undefined || value === expected) continue;
      throw new ConfigError(
        `the session setting ${String(name)} is ${String(value)} although the mysql engine has set it to ${expected}: ` +
          "a proxy between this program and the server seems to change statements; connect without it",
      );
    }
    this.#oneByOne = settings.some((each) => each["Variable_name"] === "wsrep_on" && each["Value"] === "ON");
  }

  /**
   * Sends one packet; the caller waits for its results before it sends the next. Rejects with the driver's error. An
   * `idle` packet (one that may sleep in the server) does not keep the process alive.
   */
  async run(sent: Packet, idle = false): Promise<readonly Result[]> {
    const { prepared, sql, statements } = sent;
    if (this.#oneByOne && statements > 1) return await this.#runOneByOne(sql, idle);
    if (prepared === undefined || this.#textOnly) return await this.#send(sql, undefined, statements, idle);
    try {
      return await this.#send(prepared.sql, prepared.values, 1, idle);
    } catch (error) {
      if (isFatal(error) || this.#ended || maySendAgain(error)) throw error;
      // No prepared statements here: a proxy without them, or the server has no room for more. As text it may work.
      const results = await this.#send(sql, undefined, statements, idle);
      this.#textOnly = true;
      return results;
    }
  }

  /**
   * On a Galera cluster another node may undo our transaction at any moment. Between two statements of one packet that goes
   * unnoticed, and the rest of the packet runs outside a transaction. A statement that comes alone is refused instead.
   */
  async #runOneByOne(all: string, idle: boolean): Promise<readonly Result[]> {
    const results: Result[] = [];
    for (const sql of all.split(";").filter((each) => each.trim() !== "")) {
      results.push(...(await this.#send(sql, undefined, 1, idle)));
    }
    return results;
  }

  #send(
    sql: string,
    values: Prepared["values"] | undefined,
    statements: number,
    idle: boolean,
  ): Promise<readonly Result[]> {
    return new Promise((resolve, reject) => {
      if (this.#ended) {
        reject(new EngineUnavailableError("the connection to the MySQL server was lost"));
        return;
      }
      this.#reject = reject;
      if (!idle) this.#connection.stream.ref?.();
      const done = (error: Error | null, results: unknown): void => {
        this.#connection.stream.unref?.();
        this.#reject = undefined;
        if (error === null || error === undefined) {
          resolve((statements === 1 ? [results] : results) as Result[]);
          return;
        }
        reject(error);
        if (isFatal(error)) this.destroy();
      };
      if (values === undefined) this.#connection.query({ sql }, done);
      else this.#connection.execute({ sql, values: [...values] }, done);
    });
  }

  /** Ends the connection at once; what is under way is rejected and may or may not have happened. */
  destroy(): void {
    this.#connection.destroy();
    // The driver only says goodbye: a server that is frozen or cut off never answers that, and the socket would stay.
    this.#connection.stream.destroy?.();
    this.#end(undefined);
  }

  /** Ends an idle connection. The server is told, so that it does not count the connection as aborted; its answer is not waited for. */
  end(): void {
    // The driver calls back just before it sends the message.
    this.#connection.end(() => void nextTurn().then(() => this.destroy()));
  }

  #end(error: Error | undefined): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#connection.destroy();
    this.#reject?.(error ?? new EngineUnavailableError("the connection to the MySQL server was lost"));
    this.#onEnd?.();
  }
}

/** Connects and sets up. Rejects with the driver's error, or with `EngineUnavailableError` when it takes too long. */
export async function openSession(factory: SessionFactory): Promise<Session> {
  const session = new Session(await beginConnection(factory.settings));
  // After a busy event loop timers run first, while the server's greeting may have come long ago.
  const timer = factory.clock.after(factory.timeoutMs, () => void nextTurn().then(() => late && session.destroy()));
  let late = true;
  try {
    await session.setUp();
    return session;
  } catch (error) {
    session.destroy();
    throw error;
  } finally {
    late = false;
    timer.cancel();
  }
}
