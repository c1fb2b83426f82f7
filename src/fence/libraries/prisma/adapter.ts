/** The adapter for the two APIs of Prisma: that of versions 6 and 7, and that of version 8. */
import { checkKnown } from "../../../config/known-options.ts";
import {
  type Body,
  checkClient,
  createAdapter,
  sharedSessionError,
  type SqlAdapter,
  type Values,
} from "../../adapters/adapter.ts";
import { asTemplate } from "../../adapters/statement-forms.ts";
import type { Libraries } from "../../transaction/library.ts";

/** Prisma's defaults would end a transaction that is waiting for a stalled predecessor. */
const LIMITS = {
  maxWait: { prismaMs: 2_000, fencedMs: 60_000 },
  timeout: { prismaMs: 5_000, fencedMs: 120_000 },
};
/** Version 8 requires the columns of a raw statement. Every row that the fence reads has these. */
const COLUMNS = { epoch: "pg/text@1", token: "pg/text@1" };

/** The library ignores other options, such as a misspelled `isolationLevel`. */
const PRISMA_OPTIONS = ["isolationLevel", "maxWait", "timeout"];

/** Only versions 6 and 7 have `$transaction` and `$queryRawUnsafe`. */
interface Client {
  $transaction(body: Body<RawQueries>, options?: object): PromiseLike<unknown>;
  transaction(body: Body<RawQueries>, options?: object): PromiseLike<unknown>;
}

interface RawQueries {
  $queryRawUnsafe(sql: string, ...values: Values): unknown;
}

interface ConfiguredClient {
  readonly _clientVersion?: string;
  readonly _engine?: { readonly name?: string };
  readonly _engineConfig?: {
    readonly adapter?: {
      readonly provider?: string;
      readonly adapterName?: string;
      readonly config?: { readonly connectionTimeoutMillis?: number };
    };
    readonly transactionOptions?: Partial<Record<keyof typeof LIMITS, number>>;
  };
}

interface Prisma8Transaction {
  readonly raw: { sql(...template: unknown[]): { returnsRow(columns: object): { build(): unknown } } };
  query(plan: unknown): PromiseLike<unknown>;
}

export function prismaAdapter(libraries: Libraries, db: object, options?: object): SqlAdapter<RawQueries> {
  checkKnown(options, PRISMA_OPTIONS);
  if (isPrisma8(db)) {
    return createAdapter<RawQueries>(libraries, {
      client: db,
      begin: (body) => (db as Client).transaction(body, options),
      query: queryPrisma8,
    });
  }
  checkClient(libraries, db, "$disconnect", "a Prisma client of version 6 or 7, or of version 8 for PostgreSQL");
  if (sharesConnection(db)) throw sharedSessionError("Prisma");
  refuseUnboundedLeak(db);
  const limits = prismaLimits(db);
  return createAdapter<RawQueries>(libraries, {
    client: db,
    begin: (body) => (db as Client).$transaction(body, { ...limits, ...options }),
    query: (tx, text, values) => tx.$queryRawUnsafe(text, ...values),
  });
}

/** The limits for versions 6 and 7: the client's own, unless they are Prisma's defaults. */
export function prismaLimits(client: object): { maxWait: number; timeout: number } {
  const limit = (name: keyof typeof LIMITS): number => {
    const { prismaMs, fencedMs } = LIMITS[name];
    const configuredMs = (client as ConfiguredClient)["_engineConfig"]?.transactionOptions?.[name] ?? prismaMs;
    return configuredMs === prismaMs ? fencedMs : configuredMs;
  };
  return { maxWait: limit("maxWait"), timeout: limit("timeout") };
}

/** Whether the client runs its transactions and its other queries on one connection, without making those wait. */
function sharesConnection(client: object): boolean {
  return (client as ConfiguredClient)["_engineConfig"]?.adapter?.adapterName === "@prisma/adapter-better-sqlite3";
}

/**
 * With `engineType = "client"`, version 6 does not return a connection to the pool if its ROLLBACK or COMMIT fails, as
 * it does after the fence has terminated the session. The connection is private to Prisma, so it cannot be recovered.
 */
function refuseUnboundedLeak(client: object): void {
  const { _clientVersion: version, _engine: engine, _engineConfig: { adapter } = {} } = client as ConfiguredClient;
  const leaks = engine?.name === "ClientEngine" && adapter?.provider === "postgres" && version?.startsWith("6.");
  if (!leaks || adapter.config?.connectionTimeoutMillis) return;
  throw new TypeError(
    `Prisma ${version} loses a pooled connection whenever a COMMIT or ROLLBACK fails, after which a fenced transaction ` +
      "can wait forever while holding its locks. Upgrade to Prisma 7, or set connectionTimeoutMillis on PrismaPg.",
  );
}

/** Whether `client` is a PostgreSQL client of version 8. */
function isPrisma8(client: unknown): boolean {
  return (client as { contract?: { target?: unknown } } | undefined)?.contract?.target === "postgres";
}

async function queryPrisma8(transaction: unknown, text: string, values: (string | Buffer)[]): Promise<unknown> {
  const tx = transaction as Prisma8Transaction;
  const statement = tx.raw.sql(...asTemplate(text, values));
  return await tx.query(statement.returnsRow(COLUMNS).build());
}
