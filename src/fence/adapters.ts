/** The `transaction` and `query` options of `fencedTransaction` for common libraries. No library is imported. */
import { ConfigError } from "../runtime/errors.ts";
import { confinedToSession } from "./postgres-js-session.ts";
import { ignoreSessionErrors } from "./session-errors.ts";
import { isInTransaction } from "./transaction-nesting.ts";

type Values = (string | Buffer)[];
type Body<Tx> = (tx: Tx) => Promise<unknown>;
/** `NoInfer` for TypeScript before 5.4. */
type Uninferred<T> = [T][T extends unknown ? 0 : never];

/** Spread it into the options of `fencedTransaction`. */
export interface SqlAdapter<Tx> {
  /** Runs `body` in a new transaction. Commits if it resolves, and otherwise rolls back. */
  readonly transaction: <T>(body: (tx: Tx) => Promise<T>) => Promise<T>;
  /** Runs a statement of the fence in `tx`. */
  readonly query: (tx: Tx, sql: string, values: Values) => unknown;
}

interface Queryable {
  query(sql: string, values?: Values): PromiseLike<unknown>;
}

interface KyselyBuilder<Tx, Level> {
  setIsolationLevel(level: Level): KyselyBuilder<Tx, Level>;
  execute(body: Body<Tx>): PromiseLike<unknown>;
}

interface SqliteDatabase {
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: Values): unknown };
}

/** Prisma's own limits, 2 and 5 seconds, would end a transaction that is waiting for a stalled predecessor. */
const PRISMA_LIMITS = { maxWait: 60_000, timeout: 120_000 };
const PLACEHOLDER = /\?|\$(\d+)/g;
/** The end of the last transaction that was started on each SQLite connection. */
const sqliteQueues = new WeakMap<object, Promise<unknown>>();

/**
 * Adapters for drivers and ORMs. Each takes the pool or root object of its library, and throws `TypeError` for anything else,
 * including a transaction. `options` are the library's own transaction options. The fence needs no `placeholders`.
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
  pg<Tx extends Queryable & { release(destroy?: boolean): void }>(pool: {
    connect(): Promise<Tx>;
    connect(callback: never): void;
  }): SqlAdapter<Tx> {
    check(pool, "totalCount", "a Pool of pg");
    ignoreSessionErrors(pool);
    return pooled(
      () => pool.connect(),
      (client, isBroken) => client.release(isBroken),
    );
  },

  /** A pool of mysql2/promise. */
  mysql2<Tx extends Queryable & { release(): void; destroy(): void }>(pool: {
    getConnection(): Promise<Tx>;
  }): SqlAdapter<Tx> {
    check(pool, "pool", "a pool of mysql2/promise, or pool.promise()");
    return pooled(
      () => pool.getConnection(),
      (connection, isBroken) => (isBroken ? connection.destroy() : connection.release()),
    );
  },

  /** The `sql` function of postgres.js. `mode` follows BEGIN, as in "isolation level serializable". */
  postgres<Tx extends { unsafe(sql: string, values: Values): unknown }>(
    sql: { begin(mode: string, body: Body<Tx>): PromiseLike<unknown> },
    mode = "",
  ): SqlAdapter<Tx> {
    check(sql, "begin", "the sql function of postgres.js");
    return adapter(
      (body) => sql.begin(mode, body),
      (tx, text, values) => tx.unsafe(text, values),
    );
  },

  /** A database of node:sqlite. Its transactions run one at a time, with `BEGIN IMMEDIATE`. */
  sqlite<Tx extends SqliteDatabase>(database: Tx): SqlAdapter<Tx> {
    if (typeof database?.prepare !== "function") throw new TypeError("the adapter requires a SQLite database");
    const execute = async (sql: string): Promise<unknown> => database.exec(sql);
    const transaction = async (body: Body<Tx>): Promise<unknown> => {
      if (isInTransaction(database))
        throw new ConfigError("SQLite transactions cannot be nested. Pass all names to one call.");
      const run = async (): Promise<void> => {
        await execute("BEGIN IMMEDIATE");
        await commitOrRollBack(execute, () => body(database));
      };
      const turn = (sqliteQueues.get(database) ?? Promise.resolve()).then(run, run);
      sqliteQueues.set(database, turn);
      return await turn;
    };
    return adapter(transaction, (tx, text, values) => tx.prepare(text).all(...values));
  },

  /** Kysely hides its pool, so pass the dialect's `pool` too: a `Pool` of pg needs `error` listeners. Otherwise pass undefined. */
  kysely<Tx extends { executeQuery(query: never): unknown }, Level>(
    db: { transaction(): KyselyBuilder<Tx, Level> },
    options: { pool: object | undefined; isolationLevel?: Uninferred<Level> | undefined },
  ): SqlAdapter<Tx> {
    check(db, "transaction", "a Kysely instance");
    if (!("pool" in Object(options)))
      throw new TypeError("the Kysely adapter requires the dialect's pool: kysely(db, { pool })");
    const { pool, isolationLevel: level } = options;
    ignoreSessionErrors(pool);
    return adapter(
      (body) => (level === undefined ? db.transaction() : db.transaction().setIsolationLevel(level)).execute(body),
      (tx, sql, parameters) => {
        const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
        return tx.executeQuery({ sql, parameters, query, queryId: { queryId: "holdfast" } } as never);
      },
    );
  },

  /** A Drizzle database for PostgreSQL or MySQL, and the `sql` tag of drizzle-orm. Adds `error` listeners to a `Pool` of pg. */
  drizzle<Sql, Tx extends { execute(query: Sql): unknown }, Options>(
    db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown>; $client?: unknown },
    sql: (strings: TemplateStringsArray, ...values: Values) => Sql,
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "execute", "a Drizzle database for PostgreSQL or MySQL");
    if (typeof sql !== "function") throw new TypeError("the Drizzle adapter requires the sql tag: drizzle(db, sql)");
    const client = Object(db.$client) as object;
    if ("processID" in client || "beginTransaction" in client) throw sharedSessionError("Drizzle");
    ignoreSessionErrors(client);
    return adapter(
      (body) => db.transaction(body, options),
      (tx, text, values) => {
        const strings = text.replaceAll(PLACEHOLDER, "?").split("?");
        return tx.execute(sql(Object.assign(strings, { raw: strings }), ...positional(text, values)));
      },
    );
  },

  /** A Knex instance. */
  knex<Tx extends { raw(sql: string, values: Values): unknown }, Options>(
    db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown> },
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "raw", "a Knex instance");
    return adapter(
      (body) => db.transaction(body, options),
      (tx, text, values) => tx.raw(text.replaceAll(PLACEHOLDER, "?"), positional(text, values)),
    );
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
    if (/sqlite|sqljs/.test(db.options?.type ?? "")) throw sharedSessionError("TypeORM");
    return adapter(
      (body) => (level === undefined ? db.transaction(body) : db.transaction(level, body)),
      (tx, text, values) => tx.query(text, values),
    );
  },

  /** A Sequelize instance. */
  sequelize<Tx, Options>(
    db: {
      transaction(options: Uninferred<Options>, body: Body<Uninferred<Tx>>): PromiseLike<unknown>;
      transaction(options?: Options): Promise<Tx>;
      query(sql: string, options: { bind: Values; transaction: Uninferred<Tx> }): unknown;
    },
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "getQueryInterface", "a Sequelize instance");
    return adapter(
      (body) => db.transaction({ ...options } as Options, body),
      (transaction, text, bind) => {
        let count = 0;
        return db.query(
          text.replaceAll("?", () => `$${++count}`),
          { bind, transaction },
        );
      },
    );
  },

  /** A Prisma client. `maxWait` defaults to 60,000 and `timeout` to 120,000 milliseconds. */
  prisma<Tx extends { $queryRawUnsafe(sql: string, ...values: Values): unknown }, Options>(
    db: { $transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown> },
    options?: Uninferred<Options>,
  ): SqlAdapter<Tx> {
    check(db, "$disconnect", "a Prisma client");
    return adapter(
      (body) => db.$transaction(body, { ...PRISMA_LIMITS, ...options } as Options),
      (tx, text, values) => tx.$queryRawUnsafe(text, ...values),
    );
  },
};

/** On a transaction object, libraries would create a savepoint, and the lock would be released before the real commit. */
function check(given: unknown, member: string, expected: string): void {
  const db = Object(given) as Record<string, unknown>;
  const isTransaction = db["isTransaction"] === true || "savepoint" in db || "nestedIndex" in db;
  if (isTransaction || db[member] === undefined)
    throw new TypeError(`the adapter requires ${expected}${isTransaction ? "; received a transaction" : ""}`);
}

function sharedSessionError(library: string): TypeError {
  return new TypeError(
    `the ${library} adapter requires a pool for PostgreSQL or MySQL; received a single connection, on which concurrent ` +
      "transactions would commit and roll back each other's changes",
  );
}

function adapter<Tx>(run: (body: Body<Tx>) => PromiseLike<unknown>, query: SqlAdapter<Tx>["query"]): SqlAdapter<Tx> {
  async function transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T> {
    let result: T | undefined;
    await confinedToSession(run, async (tx: Tx) => void (result = await body(tx)));
    return result as T;
  }
  return { transaction, query };
}

function pooled<Tx extends Queryable>(
  connect: () => Promise<Tx>,
  release: (tx: Tx, isBroken: boolean) => void,
): SqlAdapter<Tx> {
  const transaction = async (body: Body<Tx>): Promise<void> => {
    const tx = await connect();
    let isBroken = true;
    const execute = async (sql: string): Promise<void> => {
      await tx.query(sql);
      // Only a connection whose transaction has ended may return to the pool.
      isBroken = sql === "BEGIN";
    };
    try {
      await execute("BEGIN");
      await commitOrRollBack(execute, () => body(tx));
    } finally {
      release(tx, isBroken);
    }
  };
  return adapter(transaction, (tx, text, values) => tx.query(text, values));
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

/** One value for each placeholder. `$1` can occur several times. */
function positional(text: string, values: Values): Values {
  return [...text.matchAll(PLACEHOLDER)].flatMap(
    ([, number], index) => values[number ? Number(number) - 1 : index] ?? [],
  );
}
