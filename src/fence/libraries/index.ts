/** The `transaction` and `query` options of `fencedTransaction` for common libraries. No library is imported. */
import { EventEmitter } from "node:events";
import {
  checkText,
  DRIZZLE_OPTIONS,
  KNEX_OPTIONS,
  PRISMA_OPTIONS,
  SEQUELIZE_OPTIONS,
} from "../adapters/library-options.ts";
import { checkKnown } from "../../config/known-options.ts";
import { describe } from "../../core/locks/options.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { releasingOnFailedBegin } from "./drizzle/pool-leak.ts";
import { isPrisma8, prismaLimits, queryPrisma8, refuseUnboundedLeak, sharesConnection } from "./prisma/adapter.ts";
import { callerScopeOn } from "../transaction/scope/scope.ts";
import { libraries, type Library, ownTransaction } from "../transaction/own-transaction.ts";
import { ignoreSessionErrors } from "./pg/session-errors.ts";
import { reservingWrites, rollBack } from "./sqlite/writes.ts";
import { asKyselyQuery, asPositional, asTemplate } from "../adapters/statement-forms.ts";

type Values = (string | Buffer)[];
type Body<Tx> = (tx: Tx) => Promise<unknown>;
/** `NoInfer` for TypeScript before 5.4. */
type Uninferred<T> = [T][T extends unknown ? 0 : never];

/** Spread it into the options of `fencedTransaction`. */
export interface SqlAdapter<Tx> {
  /**
   * Runs `body` in a new transaction. Commits if it resolves, and otherwise rolls back. `tx` ends with it. The error has
   * `mayHaveCommitted: true` if the outcome of the commit is unknown, or a stored procedure ended the transaction.
   */
  readonly transaction: <T>(body: (tx: Tx) => Promise<T>) => Promise<T>;
  /** Runs a statement of the fence in `tx`. */
  readonly query: (tx: Tx, sql: string, values: Values) => unknown;
}

// Unexported aliases, because a program's own declarations can spell out an alias but not an interface.
type IsolationLevel = "read uncommitted" | "read committed" | "repeatable read" | "serializable";

type DriverOptions = {
  /** Default: that of the session. */
  readonly isolationLevel?: IsolationLevel | Uppercase<IsolationLevel> | undefined;
};

type Queryable = {
  query(sql: string, values?: Values): PromiseLike<unknown>;
};

type KyselyBuilder<Tx, Level> = {
  setIsolationLevel(level: Level): { execute(body: Body<Tx>): PromiseLike<unknown> };
  execute(body: Body<Tx>): PromiseLike<unknown>;
};

type SqliteDatabase = {
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: Values): unknown };
};

type ConfiguredSequelize = {
  options?: { dialect?: string; host?: string; storage?: string; dialectOptions?: { prependSearchPath?: boolean } };
};

type PrismaTransaction = {
  $queryRawUnsafe(sql: string, ...values: Values): unknown;
};

type PrismaClient<Tx, Options> = {
  $transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown>;
};

type Prisma8Client<Tx, Options> = {
  readonly contract: { readonly target: string };
  transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown>;
};

const ISOLATION_LEVELS = ["read uncommitted", "read committed", "repeatable read", "serializable"];
/** The end of the last transaction that was started on each SQLite connection. */
const sqliteQueues = new WeakMap<object, Promise<unknown>>();

/**
 * Adapters for drivers and ORMs. Each takes the pool or root object of its library, and throws `TypeError` for anything
 * else, including a transaction. `options` are the library's own transaction options. The fence needs no
 * `placeholders`.
 * @example
 * import { DatabaseSync } from "node:sqlite";
 * import { adapters, fencedTransaction, sqlFence } from "holdfast/fence";
 *
 * const database = new DatabaseSync("app.db");
 * const options = { fence: sqlFence("sqlite"), ...adapters.sqlite(database) };
 * database.exec(options.fence.schema);
 * await fencedTransaction(locks, "report", options, (tx) => tx.exec("CREATE TABLE IF NOT EXISTS report (text TEXT)"));
 */
export const adapters = {
  /** A `Pool` of pg. Adds `error` listeners to it and its clients. */
  pg<Tx extends Queryable & { release(destroy?: boolean): void }>(
    pool: {
      connect(): Promise<Tx>;
      connect(callback: never): void;
    },
    options?: DriverOptions,
  ): SqlAdapter<Tx> {
    check(pool, "totalCount", "a Pool of pg");
    ignoreSessionErrors(pool);
    const level = isolationLevelOf(options);
    return pooled(
      pool,
      () => pool.connect(),
      [level === undefined ? "BEGIN" : `BEGIN ISOLATION LEVEL ${level}`],
      (client, isTransactionOpen) => client.release(isTransactionOpen),
    );
  },

  /** A pool of mysql2/promise. */
  mysql2<Tx extends Queryable & { release(): void; destroy(): void }>(
    pool: {
      getConnection(): Promise<Tx>;
    },
    options?: DriverOptions,
  ): SqlAdapter<Tx> {
    check(pool, "pool", "a pool of mysql2/promise, or pool.promise()");
    const level = isolationLevelOf(options);
    return pooled(
      pool,
      () => pool.getConnection(),
      level === undefined ? ["BEGIN"] : [`SET TRANSACTION ISOLATION LEVEL ${level}`, "BEGIN"],
      (connection, isTransactionOpen) => (isTransactionOpen ? connection.destroy() : connection.release()),
      queryMysql2,
    );
  },

  /** The `sql` function of postgres.js. `mode` follows BEGIN, as in "isolation level serializable". */
  postgres<Tx extends { unsafe(sql: string, values: Values): unknown }>(
    sql: { begin(mode: string, body: Body<Tx>): PromiseLike<unknown> },
    mode = "",
  ): SqlAdapter<Tx> {
    check(sql, "begin", "the sql function of postgres.js");
    checkText(mode, "isolation level serializable");
    return hooklessAdapter<Tx>({
      client: sql,
      begin: (body) => sql.begin(mode, body),
      query: (tx, text, values) => tx.unsafe(text, values),
    });
  },

  /**
   * A database of node:sqlite. Its transactions run one at a time, with `BEGIN IMMEDIATE`. While one is open, a write on
   * the database from outside its callback throws `ConfigError`.
   */
  sqlite<Tx extends SqliteDatabase>(database: Tx): SqlAdapter<Tx> {
    if (typeof database?.prepare !== "function") throw new TypeError("the adapter requires a SQLite database");
    const execute = async (sql: string): Promise<unknown> =>
      sql === "ROLLBACK" ? rollBack(database) : database.exec(sql);
    const begin = async (body: Body<Tx>): Promise<unknown> => {
      // A transaction that a callback starts would have to wait for that callback's own.
      if (callerScopeOn(database)?.isOpen === true)
        throw new ConfigError("SQLite transactions cannot be nested. Pass all names to one call.");
      const run = (): Promise<void> =>
        reservingWrites(database, async () => {
          await execute("BEGIN IMMEDIATE");
          await commitOrRollBack(execute, () => body(database));
        });
      const turn = (sqliteQueues.get(database) ?? Promise.resolve()).then(run, run);
      sqliteQueues.set(database, turn);
      return await turn;
    };
    return hooklessAdapter<Tx>({
      client: database,
      begin,
      query: (tx, text, values) => tx.prepare(text).all(...values),
    });
  },

  /**
   * Kysely hides its pool, so pass the dialect's `pool` too: a `Pool` of pg needs `error` listeners. Otherwise pass
   * undefined.
   */
  kysely<Tx extends { executeQuery(query: never): unknown }, Level>(
    db: { transaction(): KyselyBuilder<Tx, Level> },
    options: { pool: object | undefined; isolationLevel?: Uninferred<Level> | undefined },
  ): SqlAdapter<Tx> {
    check(db, "executeQuery", "a Kysely instance of version 0.24 or later");
    if (!("pool" in Object(options)))
      throw new TypeError("the Kysely adapter requires the dialect's pool: kysely(db, { pool })");
    checkKnown(options, ["isolationLevel", "pool"]);
    const { pool, isolationLevel: level } = options;
    ignoreSessionErrors(pool);
    return hooklessAdapter<Tx>({
      client: db,
      canEndSession: pool instanceof EventEmitter,
      begin: (body) =>
        (level === undefined ? db.transaction() : db.transaction().setIsolationLevel(level)).execute(body),
      query: (tx, text, values) => tx.executeQuery(asKyselyQuery(text, values) as never),
      hasServer: pool instanceof EventEmitter,
    });
  },

  /**
   * A Drizzle database for PostgreSQL or MySQL, and the `sql` tag of drizzle-orm. Adds `error` listeners to a `Pool` of
   * pg.
   */
  drizzle<Sql, Tx extends { execute(query: Sql): unknown }, Options>(
    db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown>; $client?: unknown },
    sql: (strings: TemplateStringsArray, ...values: Values) => Sql,
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "execute", "a Drizzle database for PostgreSQL or MySQL");
    if (typeof sql !== "function") throw new TypeError("the Drizzle adapter requires the sql tag: drizzle(db, sql)");
    checkKnown(options as object | undefined, DRIZZLE_OPTIONS);
    const client = Object(db.$client) as object;
    const isPgClient = "processID" in client;
    const isMysqlConnection = "beginTransaction" in client;
    if (isPgClient || isMysqlConnection) throw sharedSessionError("Drizzle");
    ignoreSessionErrors(client);
    return hooklessAdapter<Tx>({
      client: db,
      canEndSession: client instanceof EventEmitter,
      begin: releasingOnFailedBegin<Tx>(client, (body) => db.transaction(body, options)),
      query: (tx, text, values) => tx.execute(sql(...asTemplate(text, values))),
    });
  },

  /** An instance of Knex 0.20.11 or later. */
  knex<Tx extends { raw(sql: string, values: Values): unknown }, Options>(
    db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown> },
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "raw", "a Knex instance");
    checkKnown(options as object | undefined, KNEX_OPTIONS);
    return hooklessAdapter<Tx>({
      client: db,
      canEndSession: true,
      begin: (body) => db.transaction(body, options),
      query: (tx, text, values) => tx.raw(...asPositional(text, values)),
    });
  },

  /** A `DataSource` of TypeORM. The callback receives an `EntityManager`. */
  typeorm<Tx extends Queryable, Level>(
    db: {
      transaction(body: Body<Tx>): PromiseLike<unknown>;
      transaction(level: Level, body: Body<Tx>): PromiseLike<unknown>;
      readonly options?: { readonly type: string };
    },
    level?: Uninferred<Level>,
  ): SqlAdapter<Tx> {
    check(db, "manager", "a DataSource of TypeORM");
    checkText(level, "SERIALIZABLE");
    if (/sqlite|sqljs/.test(db.options?.type ?? "")) throw sharedSessionError("TypeORM");
    return adapter<Tx>({
      client: db,
      canEndSession: true,
      begin: (body) => (level === undefined ? db.transaction(body) : db.transaction(level, body)),
      query: (tx, text, values) => tx.query(text, values),
    });
  },

  /** An instance of Sequelize 6 or later. */
  sequelize<Tx, Options>(
    db: {
      transaction(options: Uninferred<Options>, body: Body<Uninferred<Tx>>): PromiseLike<unknown>;
      transaction(options?: Options): Promise<Tx>;
      query(sql: string, options: { bind?: Values; replacements?: Values; transaction: Uninferred<Tx> }): unknown;
    },
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "getQueryInterface", "a Sequelize instance");
    checkKnown(options as object | undefined, SEQUELIZE_OPTIONS);
    const { dialect, host, storage = host || ":memory:", dialectOptions } = (db as ConfiguredSequelize).options ?? {};
    if (dialect === "sqlite" && storage === ":memory:") throw sharedSessionError("Sequelize");
    return adapter<Tx>({
      client: db,
      canEndSession: true,
      begin: (body) => db.transaction({ ...options } as Options, body),
      query(transaction, text, bind) {
        // These override the instance's `query` options, which change the form of the result.
        const raw = { transaction, type: "RAW", nest: false, plain: false };
        // PostgreSQL accepts no parameters after the SET that Sequelize prepends.
        if (dialectOptions?.prependSearchPath && bind.length > 0) {
          const [sql, replacements] = asPositional(text, bind);
          return db.query(sql, { ...raw, replacements });
        }
        let count = 0;
        return db.query(
          text.replaceAll("?", () => `$${++count}`),
          { ...raw, bind },
        );
      },
    });
  },

  /**
   * A client of Prisma 6 or 7, or of Prisma 8 for PostgreSQL. The client's `transactionOptions` apply. In place of the
   * defaults of versions 6 and 7, `maxWait` is 60,000 and `timeout` is 120,000 milliseconds.
   */
  prisma: prisma as {
    <Tx extends PrismaTransaction, Options>(
      db: PrismaClient<Tx, Options>,
      options?: Uninferred<Options>,
    ): SqlAdapter<Tx>;
    <Tx, Options>(
      db: PrismaClient<Tx, Options> | Prisma8Client<Tx, Options>,
      options?: Uninferred<Options>,
    ): SqlAdapter<Tx>;
  },
};

function prisma(db: object, options?: object): SqlAdapter<PrismaTransaction> {
  checkKnown(options, PRISMA_OPTIONS);
  if (isPrisma8(db)) {
    return adapter<PrismaTransaction>({
      client: db,
      begin: (body) => (db as Prisma8Client<never, object>).transaction(body, options),
      query: queryPrisma8,
    });
  }
  check(db, "$disconnect", "a Prisma client of version 6 or 7, or of version 8 for PostgreSQL");
  if (sharesConnection(db)) throw sharedSessionError("Prisma");
  refuseUnboundedLeak(db);
  const limits = prismaLimits(db);
  return adapter<PrismaTransaction>({
    client: db,
    begin: (body) => (db as PrismaClient<never, object>).$transaction(body, { ...limits, ...options }),
    query: (tx, text, values) => tx.$queryRawUnsafe(text, ...values),
  });
}

/** A `queryFormat` replaces the driver's handling of `?`. */
function queryMysql2(tx: Queryable, text: string, values: Values): unknown {
  const connection = tx as Queryable & { config?: { queryFormat?: unknown }; escape(value: unknown): string };
  if (connection.config?.queryFormat === undefined || values.length === 0) return tx.query(text, values);
  const remaining = [...values];
  return tx.query(text.replaceAll("?", () => connection.escape(remaining.shift())));
}

/** The result becomes part of a statement. */
function isolationLevelOf(options: DriverOptions | undefined): string | undefined {
  checkKnown(options ?? null, ["isolationLevel"]);
  const level: unknown = options?.isolationLevel;
  if (level === undefined) return undefined;
  if (typeof level === "string" && ISOLATION_LEVELS.includes(level.toLowerCase())) return level.toUpperCase();
  throw new ConfigError(`isolationLevel must be one of ${ISOLATION_LEVELS.join(", ")}; received ${describe(level)}`);
}

/**
 * On a transaction object, libraries would create a savepoint, and the lock would be released before the real commit.
 */
function check(given: unknown, member: string, expected: string): void {
  const db = Object(given) as Record<string, unknown>;
  const isKnexOrKyselyTransaction = db["isTransaction"] === true;
  const isPostgresJsTransaction = "savepoint" in db;
  const isDrizzleTransaction = "nestedIndex" in db;
  const isTransaction = isKnexOrKyselyTransaction || isPostgresJsTransaction || isDrizzleTransaction;
  // The transactions of the other libraries lack `member`.
  if (isTransaction || db[member] === undefined)
    throw new TypeError(`the adapter requires ${expected}${isTransaction ? "; received a transaction" : ""}`);
}

function sharedSessionError(library: string): TypeError {
  return new TypeError(
    `the ${library} adapter requires a pool; received a single connection, on which a transaction ` +
      "would commit and roll back the changes of other requests",
  );
}

function adapter<Tx>(library: Library<Tx>): SqlAdapter<Tx> {
  const transaction: SqlAdapter<Tx>["transaction"] = (body) => ownTransaction(library, body);
  libraries.set(transaction, library);
  return { transaction, query: library.query };
}

/** For a library that has no commit hooks. */
function hooklessAdapter<Tx>(library: Library<Tx>): SqlAdapter<Tx> {
  return adapter({ ...library, isHookless: true });
}

function pooled<Tx extends Queryable>(
  client: object,
  connect: () => Promise<Tx>,
  begin: readonly string[],
  release: (tx: Tx, isTransactionOpen: boolean) => void,
  query: SqlAdapter<Tx>["query"] = (tx, text, values) => tx.query(text, values),
): SqlAdapter<Tx> {
  const transaction = async (body: Body<Tx>): Promise<void> => {
    const tx = await connect();
    let isTransactionOpen = true;
    const end = async (sql: string): Promise<void> => {
      await tx.query(sql);
      isTransactionOpen = false;
    };
    try {
      for (const sql of begin) await tx.query(sql);
      await commitOrRollBack(end, () => body(tx));
    } finally {
      // Only a connection whose transaction has ended may return to the pool.
      release(tx, isTransactionOpen);
    }
  };
  return hooklessAdapter<Tx>({ client, canEndSession: true, begin: transaction, query });
}

async function commitOrRollBack(
  execute: (sql: string) => Promise<unknown>,
  work: () => Promise<unknown>,
): Promise<void> {
  try {
    await work();
    await execute("COMMIT");
  } catch (error) {
    // The first error says more than that of a connection that it has ended.
    await execute("ROLLBACK").catch(() => {});
    throw error;
  }
}
