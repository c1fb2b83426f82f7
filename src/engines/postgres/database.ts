/**
 * One client's access to the database: it prepares connections for the shared SQL pool, and sends batches through it.
 */
import { connectWithDeadline, endConnection } from "../../clients/sql/connection.ts";
import type { SendOptions } from "../../clients/sql/pool-options.ts";
import { SqlPool } from "../../clients/sql/pool.ts";
import type { RecoveryGate } from "../../core/contract/recovery-gate.ts";
import { enforce, refusalFor } from "../../core/diagnostics/finding.ts";
import { MarkerChecks, type MarkerTable } from "../../core/lease/sql/marker-checks.ts";
import { replicaError } from "../../core/lease/sql/replica-error.ts";
import { instant } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { type Connection, queryJson, type Values } from "./connection.ts";
import { asHoldfastError, classify, codeOf, demotedError, readOnlyError } from "./errors.ts";
import { markerTable } from "./marker-table.ts";
import { checkFormat, findDamage, migrateSchema, recordDamage, type SchemaState, schemaState } from "./migration.ts";
import type { ResolvedOptions } from "./options.ts";
import { judgeSubscription, readReplication, type Replication } from "./replication.ts";
import { judgeServer, readActivity, readServer, readWorking, type ServerInfo } from "./server-check.ts";
import { arrayOf, bytes, type Statement, statementsFor, usagePrefixes, type Operation } from "./statements.ts";
import { type ListenerSettings, probeNotifications, WakeupListener } from "./wakeups.ts";

/** Bounds how long a transaction holds its row locks. */
const MAX_BATCH_SIZE = 250;
/** A cached plan of these queries could date from when the tables were empty, and scan them for each name. */
const UNPREPARED: ReadonlySet<Operation> = new Set(["poll", "locked", "inspect"]);

interface Call {
  readonly operation: Operation;
  /** The values of each item. Only a batched operation can have several. */
  readonly items: readonly Values[];
  readonly onSend?: (() => void) | undefined;
}

type Command = Call | ((connection: Connection) => Promise<unknown>);

interface Reply {
  readonly answers?: readonly unknown[];
  readonly granted?: readonly (readonly [requestId: string, token: string])[];
  /** The `ttlMs` that the operation has set, by the id of a request in `granted`. */
  readonly renewed?: Readonly<Record<string, number>>;
}

export interface DatabaseEvents extends Pick<ListenerSettings, "isNeeded" | "wake" | "resumed"> {
  /** A connection has ended, possibly because the server crashed. */
  disconnected(): void;
  /** Whether the client has no requests. */
  isIdle(): boolean;
  /** Runs a command, and notices if it finds the tables missing. */
  guard<T>(send: () => Promise<T>): Promise<T>;
}

export class Database {
  readonly #options: ResolvedOptions;
  readonly #events: DatabaseEvents;
  readonly #statements: Readonly<Record<Operation, Statement>>;
  readonly #idleStatements: Readonly<Record<Operation, Statement>>;
  readonly #pool: SqlPool<Connection, Command, unknown>;
  /** Connections with a session of their own, in which statements can be prepared. */
  readonly #direct = new WeakSet<Connection>();
  readonly #marker: MarkerChecks | undefined;
  /** As of the latest connection. Each further attempt would put an error into the server's log. */
  #hidesIdentity = false;
  #listener: WakeupListener | undefined;
  #schema: SchemaState | undefined;
  #damagedForMs = 0;
  #isNeon = false;
  #hasWarned = false;
  #isClosed = false;

  constructor(options: ResolvedOptions, events: DatabaseEvents) {
    const { clock, commandTimeoutMs, connectTimeoutMs, driver } = options;
    this.#options = options;
    this.#events = events;
    this.#statements = statementsFor(options.schema, false);
    this.#idleStatements = statementsFor(options.schema, true);
    this.#pool = new SqlPool<Connection, Command, unknown>({
      clock,
      commandTimeoutMs,
      connectTimeoutMs,
      server: "PostgreSQL",
      size: driver.singleSession ? 1 : options.connections,
      reserved: driver.singleSession ? 0 : 1,
      idleTimeoutMs: options.idleTimeoutMs,
      // The server might not accept another login in time for a renewal.
      isNeeded: (connection, isLast) => (isLast || this.#listener?.uses(connection) === true) && events.isNeeded(),
      maxBatchSize: MAX_BATCH_SIZE,
      connect: (signal) => this.#connect(signal),
      canShare: (first, other) =>
        typeof first === "object" &&
        typeof other === "object" &&
        first.operation === other.operation &&
        this.#statements[first.operation].isBatched,
      run: (connection, commands) => this.#run(connection, commands),
      ping: (connection) => connection.runScript("SELECT 1"),
      findLocked: (connection, names) => this.#findLocked(connection, names),
      findWorking: (connection) => this.#findWorking(connection),
      classify,
      toError: asHoldfastError,
    });
    if (options.recoveryMs > 0) this.#marker = new MarkerChecks(clock, options.recoveryMs, this.#pooledMarkerTable());
  }

  get gate(): RecoveryGate | undefined {
    return this.#marker?.gate;
  }

  /** As of the latest connection. */
  get isNeon(): boolean {
    return this.#isNeon;
  }

  /** Undefined where notifications do not arrive. */
  get listener(): WakeupListener | undefined {
    return this.#listener;
  }

  /** Undefined until the first connection is open. */
  get schema(): SchemaState | undefined {
    return this.#schema;
  }

  /** How long the tables had been missing when the first connection opened. */
  get damagedForMs(): number {
    return this.#damagedForMs;
  }

  open(): Promise<void> {
    return this.#pool.open();
  }

  /** `onSend` is called before each transmission. */
  send<T>(operation: Operation, values: Values, options?: SendOptions<Connection>, onSend?: () => void): Promise<T> {
    return this.#pool.send({ operation, items: [values], onSend }, options) as Promise<T>;
  }

  /** Sends two or more items of a batched operation in the same statement. */
  sendTogether<T>(operation: Operation, items: readonly Values[], options: SendOptions<Connection>): Promise<T[]> {
    return this.#pool.send({ operation, items }, options) as Promise<T[]>;
  }

  /** Tells later clients that the tables are missing now. Never rejects. */
  async recordDamage(): Promise<void> {
    const { schema } = this.#options;
    const record = async (connection: Connection): Promise<void> => {
      const { catalog } = await readServer(connection, schema, usagePrefixes(schema)[1]);
      await recordDamage(connection, catalog, this.#options);
    };
    await this.#pool.send(record).catch(() => {});
  }

  /** Recreates what is missing. Rejects with `EngineUnavailableError` while a restore is in progress. */
  async repair(): Promise<void> {
    await this.#pool.send(async (connection) => {
      const { catalog } = await readServer(connection, this.#options.schema);
      checkFormat(catalog, this.#options);
      await recordDamage(connection, catalog, this.#options);
      this.#schema = await migrateSchema(connection, catalog, this.#options);
    });
    if (this.#schema === "damaged") throw new EngineUnavailableError("Holdfast's tables are being restored");
  }

  close(): void {
    this.#isClosed = true;
    this.#pool.close();
  }

  get #currentStatements(): Readonly<Record<Operation, Statement>> {
    return this.#events.isIdle() ? this.#idleStatements : this.#statements;
  }

  #pooledMarkerTable(): MarkerTable {
    const send = <T>(command: (connection: Connection) => Promise<T>, isReadOnly: boolean): Promise<T> =>
      this.#events.guard(() => this.#pool.send(command, { priority: "release", isReadOnly }) as Promise<T>);
    return {
      read: async () => (this.#hidesIdentity ? undefined : await send((each) => this.#readMarker(each), true)),
      write: (added, removed) =>
        send((each) => markerTable(each, this.#currentStatements).write(added, removed), false),
    };
  }

  /** The marker is checked before grants, so this also notices a server that has become a subscriber. */
  async #readMarker(connection: Connection): ReturnType<MarkerTable["read"]> {
    const reading = await markerTable(connection, this.#currentStatements).read();
    if (reading?.maySubscribe)
      this.#refuseSubscriber(await readReplication(connection, this.#options.schema, "connect"));
    return reading;
  }

  /** server.sql cannot include this check, because a missing table or a denied function fails a whole statement. */
  async #checkMarker(connection: Connection, server: ServerInfo): Promise<void> {
    const table = markerTable(connection, this.#currentStatements);
    await this.#marker?.verify({
      ...table,
      read: async () => {
        this.#hidesIdentity = false;
        const reading = server.isAurora ? undefined : await table.read();
        this.#hidesIdentity = reading === undefined;
        return reading;
      },
      isBroken: (error) => classify(error) === "broken",
    });
  }

  async #run(connection: Connection, commands: readonly Command[]): Promise<readonly unknown[]> {
    const first = commands[0] as Command;
    if (typeof first === "function") return [await first(connection)];
    const { name, text, isBatched, takesChannel } = this.#currentStatements[first.operation];
    // All transactions lock names in byte order. The sort is stable, so commands for one name keep their order.
    const items = (commands as readonly Call[]).flatMap((call) => call.items);
    const calls = items.map((values, index) => ({ key: values[0] ?? "", values, index }));
    calls.sort((left, right) => Number(left.key > right.key) - Number(left.key < right.key));
    const values = (items[0] as Values).map((value, column) =>
      isBatched ? arrayOf(calls.map((call) => call.values[column] ?? "")) : value,
    );
    if (takesChannel) values.push(this.#listener?.channel ?? null);

    const isPrepared = this.#direct.has(connection) && !UNPREPARED.has(first.operation);
    const from = first.operation === "release" ? instant(this.#options.clock) : undefined;
    for (const { onSend } of commands as readonly Call[]) onSend?.();
    const reply = await queryJson<Reply>(connection, text, values, isPrepared ? name : undefined);
    this.#listener?.noteReply(connection);
    for (const [requestId, token] of reply.granted ?? []) {
      const ttlMs = reply.renewed?.[requestId];
      this.#events.wake(requestId, token, from !== undefined && ttlMs !== undefined ? { from, ttlMs } : undefined);
    }
    if (!isBatched) return [reply];
    const results: unknown[] = [];
    calls.forEach(({ index }, position) => (results[index] = reply.answers?.[position]));
    let end = 0;
    return (commands as readonly Call[]).map(({ items: { length } }) =>
      length === 1 ? results[end++] : results.slice(end, (end += length)),
    );
  }

  async #findLocked(connection: Connection, names: readonly string[]): Promise<readonly string[]> {
    const [indexes] = await this.#run(connection, [{ operation: "locked", items: [[arrayOf(names.map(bytes))]] }]);
    return (indexes as number[]).map((index) => names[index] as string);
  }

  /** Behind a pooler, a connection's backend is unknown, so any slow call counts. */
  async #findWorking(connection: Connection): Promise<(other: Connection) => boolean> {
    const working = await readWorking(connection, this.#options.schema);
    return (other) => working.some((pid) => pid === other.serverProcess || !this.#direct.has(other));
  }

  async #connect(signal: AbortSignal): Promise<Connection> {
    const connection = await this.#options.driver.connect(signal);
    let isOutdated = false;
    try {
      const server = await readServer(connection, this.#options.schema).catch((error: unknown) => {
        // The role's statement_timeout still applies, and a new session's catalog caches are empty.
        if (codeOf(error) !== "57014") throw error;
        return readServer(connection, this.#options.schema);
      });
      isOutdated = schemaState(server.catalog) === "outdated";
      this.#checkServer(server);
      this.#isNeon = server.isNeon;
      if (server.standbyNames) await this.#checkStandby(connection);
      if (server.isDirect) this.#direct.add(connection);
      if (this.#schema === undefined) await this.#initialize(connection, server, signal);
      // Missing tables are left to `repair`, which must first wait for the leases in them.
      else if (isOutdated) await migrateSchema(connection, server.catalog, this.#options);
      await this.#checkMarker(connection, server);
      connection.onEnd(() => {
        // A shutdown, pg_terminate_backend and an idle timeout lose no commit.
        if (!connection.hasQuit && !/^57P0[15]$/.test(codeOf(connection.endReason))) this.#events.disconnected();
      });
      return connection;
    } catch (error) {
      // An old script or backup has replaced the routines that the open connections use. After an upgrade they stay
      // open, because a waiter would lose its place without the one that listens.
      if (isOutdated) this.#pool.retireConnections();
      endConnection(connection);
      throw error;
    }
  }

  /** Applies to every connection, because an address may lead to another server at any time. */
  #checkServer(server: ServerInfo): void {
    if (server.isReadOnly) throw this.#schema === undefined ? readOnlyError() : demotedError();
    // PGlite always runs without fsync.
    const isQuiet = this.#hasWarned || this.#options.driver.singleSession;
    const findings = judgeServer(server).filter(({ verdict }) => verdict === "broken" || !isQuiet);
    enforce(findings, this.#options.accepted);
    this.#hasWarned ||= findings.some(({ verdict }) => verdict === "unsafe");
    this.#refuseSubscriber(server.replication);
    checkFormat(server.catalog, this.#options);
  }

  #refuseSubscriber(replication: Replication | undefined): void {
    const refusal = refusalFor(judgeSubscription(replication), this.#options.accepted);
    if (refusal === undefined) return;
    this.#pool.retireConnections();
    throw replicaError(refusal, this.#schema !== undefined);
  }

  /**
   * A backend that waits for a synchronous standby outlives its client, so replacing connections would fill
   * max_connections.
   */
  async #checkStandby(connection: Connection): Promise<void> {
    const { stalledCommits } = await readActivity(
      connection,
      this.#options.schema,
      0.9 * this.#options.commandTimeoutMs,
    );
    if (stalledCommits === 0) return;
    throw new EngineUnavailableError(
      "PostgreSQL is waiting for a synchronous standby. Start it, or change synchronous_standby_names.",
    );
  }

  async #initialize(connection: Connection, server: ServerInfo, signal: AbortSignal): Promise<void> {
    const { clock } = this.#options;
    const damagedForMs = await findDamage(connection, server.catalog, this.#options);
    this.#damagedForMs = Math.max(0, damagedForMs ?? 0);
    await recordDamage(connection, server.catalog, this.#options);
    const schema =
      damagedForMs !== undefined ? "damaged" : await migrateSchema(connection, server.catalog, this.#options);
    if (await receivesNotifications(connection, server, this.#options, signal)) {
      this.#listener = new WakeupListener({
        ...this.#events,
        clock,
        isNeeded: () => !this.#isClosed && this.#events.isNeeded(),
        withConnection: (task, preferred) => this.#pool.send(task, { priority: "release", connection: preferred }),
      });
      await this.#listener.subscribe(connection);
    }
    this.#schema = schema;
  }
}

/** Behind a pooler, this briefly opens a second connection. If that fails, the client polls, which always works. */
export async function receivesNotifications(
  connection: Connection,
  server: ServerInfo,
  { clock, driver, connectTimeoutMs }: ResolvedOptions,
  signal: AbortSignal,
): Promise<boolean> {
  if (server.isDirect || driver.singleSession) return true;
  const connect = async (deadline: AbortSignal): Promise<Connection> => {
    const sender = await driver.connect(AbortSignal.any([signal, deadline]));
    // A pooler accepts the login even if it has no session to spare.
    await sender.runScript("SELECT 1").catch((error: unknown) => {
      sender.destroy();
      throw error;
    });
    return sender;
  };
  const sender = await connectWithDeadline({
    clock,
    server: "PostgreSQL",
    connectTimeoutMs: connectTimeoutMs / 3,
    connect,
  }).catch(() => {});
  if (!sender) return false;
  try {
    return await probeNotifications(clock, connection, sender, connectTimeoutMs / 5);
  } finally {
    endConnection(sender);
  }
}
