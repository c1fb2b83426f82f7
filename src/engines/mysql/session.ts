/** One connection to the server. It runs one packet at a time, and keeps the process alive only while it does. */
import { EndNotifier } from "../../clients/sql/connection.ts";
import { type Clock, setImmediate } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { withTimeout } from "../../runtime/timeouts.ts";
import { TransientSet } from "../../runtime/transient.ts";
import type { Connection, Result, Row } from "./mysql2.ts";
import { classify, isLostRace } from "./errors.ts";
import { runOnGalera } from "./galera.ts";
import { QueryBatches } from "./query-batches.ts";
import { allRows } from "./replies.ts";
import { packet, type Packet, plainPacket, type Prepared } from "./statements.ts";
import { WakeupLocks } from "./wakeup-locks.ts";
import { resetSocket } from "../../runtime/reset-socket.ts";

const MAX_QUERY_ATTEMPTS = 30;

export class Session extends EndNotifier {
  readonly locks: WakeupLocks;
  /** The settings and counters that session.sql reads, in lower case, and `handshake_version`. */
  readonly variables: Map<string, string> = new Map();
  /** The requests at the front of a queue whose wake-up lock this session holds, and must therefore release. */
  readonly nextToRelease: TransientSet<string> = new TransientSet();
  /** Whether the session's marker lock ends with its connection, and every other session can see that. */
  detectsDisconnects: boolean = false;
  readonly #connection: Connection;
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #queries = new QueryBatches((sent, timeoutMs, received) =>
    this.#within(timeoutMs, this.run(sent, false, received)),
  );
  /** Set while a packet is in flight. */
  #reject: ((error: unknown) => void) | undefined;
  #ended = false;
  #textOnly = false;

  /** `timeoutMs` applies to `query`. */
  constructor(connection: Connection, clock: Clock, timeoutMs: number) {
    super();
    this.locks = new WakeupLocks(clock);
    this.#connection = connection;
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
    connection.on("connect", ({ serverVersion }) => this.variables.set("handshake_version", serverVersion));
    connection.on("error", (error) => this.destroy(error));
    connection.on("end", () => this.destroy());
  }

  get id(): number | null {
    return this.#connection.threadId;
  }

  get ended(): boolean {
    return this.#ended;
  }

  get isGalera(): boolean {
    return this.variables.get("wsrep_on") === "ON";
  }

  get isMariadb(): boolean {
    return /mariadb/i.test(this.variables.get("version") ?? "");
  }

  async setUp(): Promise<void> {
    this.remember(await this.run(packet("session")));
  }

  /** Adds the results of SHOW VARIABLES or SHOW STATUS to `variables`. */
  remember(results: readonly Result[]): void {
    for (const row of allRows(results)) {
      this.variables.set(String(row["Variable_name"]).toLowerCase(), String(row["Value"]));
    }
  }

  /** Runs constant, repeatable SQL outside the pool, with a timeout. Concurrent calls share a round trip. */
  async query(sql: string, timeoutMs: number = this.#timeoutMs): Promise<readonly Row[]> {
    for (let attempt = 1; ; attempt++) {
      try {
        return allRows(await this.#queries.add(plainPacket(sql), timeoutMs));
      } catch (error) {
        // On Galera, another client's schema change aborts even a read, and a later statement may report that.
        if (attempt === MAX_QUERY_ATTEMPTS || !isLostRace(error)) throw error;
      }
    }
  }

  runWithin(timeoutMs: number, sent: Packet, isBackground = false): Promise<readonly Result[]> {
    return this.#within(timeoutMs, this.run(sent, isBackground));
  }

  #within(timeoutMs: number, running: Promise<readonly Result[]>): Promise<readonly Result[]> {
    return withTimeout(this.#clock, timeoutMs, running, () => {
      this.destroy();
      return new EngineUnavailableError(`MySQL did not respond within ${timeoutMs} ms`);
    });
  }

  /**
   * Rejects with the driver's error. A background packet does not keep the process alive. `received` collects the
   * results of a text packet without a transaction, even if it fails.
   */
  async run(sent: Packet, isBackground = false, received?: Result[]): Promise<readonly Result[]> {
    const { prepared, statements } = sent;
    if (statements > 1 && this.isGalera && sent.sql.includes("START TRANSACTION")) {
      const send = (each: readonly string[]) => this.#send(each.join(";"), undefined, each.length, isBackground);
      return await runOnGalera(sent.sql, send, () => this.destroy());
    }
    if (prepared === undefined || this.#textOnly)
      return await this.#send(sent.sql, undefined, statements, isBackground, received);
    try {
      return await this.#send(prepared.sql, prepared.values, 1, isBackground);
    } catch (error) {
      if (classify(error) !== "refused") throw error;
      // A proxy may not support prepared statements, or the server may have reached max_prepared_stmt_count.
      const results = await this.#send(sent.sql, undefined, statements, isBackground);
      this.#textOnly = true;
      return results;
    }
  }

  /** Listens to events because mysql2 delivers callbacks through `process.nextTick`, which fake timers replace. */
  #send(
    sql: string,
    values: Prepared["values"] | undefined,
    statements: number,
    isBackground: boolean,
    results: Result[] = [],
  ): Promise<readonly Result[]> {
    return new Promise((resolve, reject) => {
      if (this.#ended) throw connectionLost();
      const connection = this.#connection;
      this.#reject = reject;
      if (!isBackground) connection.stream.ref?.();
      let rows: unknown[] | undefined;
      const query = values === undefined ? connection.query({ sql }) : connection.execute({ sql, values: [...values] });
      query.on("fields", (fields) => {
        rows = fields === undefined ? undefined : [];
        if (rows !== undefined) results.push(rows as Row[]);
      });
      query.on("result", (result) => (rows ?? results).push(result));
      query.on("error", reject);
      query.on("end", () => {
        if (this.#reject === reject) this.#reject = undefined;
        connection.stream.unref?.();
        if (results.length === statements) resolve(results);
        else
          reject(new EngineUnavailableError(`MySQL returned ${results.length} results for ${statements} statements`));
      });
    });
  }

  /** Closes the socket. A packet in flight is rejected, and may or may not have been applied. */
  destroy(error?: unknown): void {
    if (this.#ended) return;
    this.#ended = true;
    if (this.#reject !== undefined) resetSocket(this.#connection.stream);
    this.#reject?.(error ?? connectionLost());
    this.#connection.destroy();
    // The driver only half-closes the socket, which then stays open if the server is unreachable.
    this.#connection.stream.destroy?.();
    this.notifyEnd();
  }

  /** Sends COM_QUIT on an idle connection, so that the server does not count it as aborted. */
  end(): void {
    if (this.#ended) return;
    this.hasQuit = true;
    // The driver calls back just before it writes the message.
    this.#connection.end(() => setImmediate(() => this.destroy()));
  }
}

function connectionLost(): Error {
  return new EngineUnavailableError("the connection to MySQL was lost");
}
