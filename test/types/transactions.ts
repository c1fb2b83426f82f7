/** `fencedTransaction` infers each library's transaction type and the callback's result. Checked by the compiler, never run. */
import { sql } from "drizzle-orm";
import type { NodePgDatabase } from "drizzle-orm/node-postgres";
import type { Knex } from "knex";
import { CompiledQuery, type Kysely, type Transaction as KyselyTransaction } from "kysely";
import type { PoolClient } from "pg";
import type { Sequelize, Transaction } from "sequelize";
import type { DataSource, EntityManager } from "typeorm";
import { fencedTransaction, type SqlFence } from "../../src/fence/index.ts";
import type { LockManager } from "../../src/index.ts";

// oxlint-disable-next-line typescript/no-unnecessary-type-parameters
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
declare function is<Expected>(): <Actual>(
  value: Actual,
  ...same: Same<Actual, Expected> extends true ? [] : [never]
) => void;

declare const locks: LockManager;
declare const fence: SqlFence;
declare const knex: Knex;
declare const kysely: Kysely<{ account: { id: number } }>;
declare const drizzle: NodePgDatabase;
declare const sequelize: Sequelize;
declare const typeorm: DataSource;
declare function inTransaction<T>(work: (client: PoolClient) => Promise<T>): Promise<T>;

is<Promise<number>>()(
  fencedTransaction(
    locks,
    "a",
    { fence, transaction: (body) => knex.transaction(body), query: (tx, text, values) => tx.raw(text, values) },
    async (tx) => {
      is<Knex.Transaction>()(tx);
      return 1;
    },
  ),
);

void fencedTransaction(
  locks,
  "a",
  {
    fence,
    transaction: (body) => kysely.transaction().setIsolationLevel("serializable").execute(body),
    query: (tx, text, values) => tx.executeQuery(CompiledQuery.raw(text, values)),
  },
  (tx) => is<KyselyTransaction<{ account: { id: number } }>>()(tx),
);

void fencedTransaction(
  locks,
  "a",
  {
    fence,
    transaction: (body) => drizzle.transaction(body),
    query: (tx, text, values) => tx.execute(sql(Object.assign(text.split("?"), { raw: [] }), ...values)),
  },
  (tx) => is<Parameters<Parameters<NodePgDatabase["transaction"]>[0]>[0]>()(tx),
);

void fencedTransaction(
  locks,
  "a",
  {
    fence,
    transaction: (body) => sequelize.transaction(body),
    query: (transaction, text, bind) => sequelize.query(text, { bind, transaction }),
  },
  (tx) => is<Transaction>()(tx),
);

void fencedTransaction(
  locks,
  "a",
  { fence, transaction: (body) => typeorm.transaction(body), query: (tx, text, values) => tx.query(text, values) },
  (tx) => is<EntityManager>()(tx),
);

void fencedTransaction(
  locks,
  "a",
  { fence, transaction: (body) => inTransaction(body), query: (tx, text, values) => tx.query(text, values), waitMs: 1 },
  (tx) => is<PoolClient>()(tx),
);

void fencedTransaction<PoolClient, void>(
  locks,
  "a",
  { fence, transaction: inTransaction, query: (tx, text, values) => tx.query(text, values) },
  (tx) => is<PoolClient>()(tx),
);

void fencedTransaction(
  locks,
  "a",
  // @ts-expect-error A fence requires an exclusive lock.
  { fence, transaction: (body) => inTransaction(body), query: () => [], mode: "shared" },
  () => {},
);
