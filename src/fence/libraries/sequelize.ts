/** Sequelize 6 and later. */
import { checkKnown } from "../../config/known-options.ts";
import {
  type Body,
  checkClient,
  createAdapter,
  sharedSessionError,
  type SqlAdapter,
  type Values,
} from "../adapters/adapter.ts";
import { asPositional } from "../adapters/statement-forms.ts";
import type { Libraries, Library } from "../transaction/library.ts";
import { callingEach, hasMethods, intercept } from "../transaction/scope/intercept.ts";
import { admitUnlessEnding, bluebirdError, refuseCommit } from "../transaction/scope/refusals.ts";
import type { Guard, TransactionScope } from "../transaction/scope/scope.ts";

interface SequelizeTransaction {
  readonly name: string;
  readonly finished?: string;
  readonly parent?: SequelizeTransaction;
  readonly connection: unknown;
  readonly savepoints: SequelizeTransaction[];
  readonly sequelize: { readonly constructor: SequelizeClass };
}

interface SequelizeClass {
  /** The namespace of `Sequelize.useCLS`, which all instances share. */
  readonly _cls?: { get(key: string): unknown };
  readonly version?: string;
}

type ConfiguredSequelize = {
  options?: { dialect?: string; host?: string; storage?: string; dialectOptions?: { prependSearchPath?: boolean } };
};

/** The library ignores other options, such as a misspelled `isolationLevel`. The last two are those of version 7. */
const SEQUELIZE_OPTIONS =
  "isolationLevel autocommit benchmark deferrable logging readOnly transaction type constraintChecking nestMode".split(
    " ",
  );

let nextSavepointId = 0;

export const sequelize: Library = {
  errors: { causeKey: "original", afterCommit: /commit has been called/ },
  hasAmbientTransaction(client) {
    const namespace = (client.constructor as SequelizeClass | undefined)?.["_cls"];
    const ambient = Object(namespace?.get("transaction")) as Partial<SequelizeTransaction>;
    return ambient.sequelize === client && isOpen(ambient);
  },
  refuseUnsupported(tx: Partial<SequelizeTransaction>) {
    if (Number.parseInt(tx.sequelize?.constructor.version ?? "") < 6) throw bluebirdError("Sequelize 6");
  },
  async guard(tx: Partial<SequelizeTransaction>, scope, libraries) {
    if (!(Array.isArray(tx.savepoints) && hasMethods(tx.sequelize, ["query"]) && "connection" in tx)) return undefined;
    return guardSequelize(tx as SequelizeTransaction, scope, await libraries.isOnServer(tx));
  },
  isOpen,
  isSavepoint: (tx: Partial<SequelizeTransaction>) => tx.sequelize !== undefined && Boolean(tx.parent),
  hasFinished: (tx: Partial<SequelizeTransaction>) => tx.sequelize !== undefined && tx.finished !== undefined,
  releasesEarly: (tx) => "sequelize" in tx,
  connectionOf: (tx: Partial<SequelizeTransaction>) => (tx.sequelize === undefined ? undefined : tx.connection),
};

function isOpen(tx: Partial<SequelizeTransaction>): boolean {
  if (tx.sequelize === undefined) return false;
  return tx.parent ? isOpen(tx.parent) : tx.finished === undefined;
}

export function sequelizeAdapter<Tx, Options>(
  libraries: Libraries,
  db: {
    transaction(options: Options, body: Body<Tx>): PromiseLike<unknown>;
    query(sql: string, options: { bind?: Values; replacements?: Values; transaction: Tx }): unknown;
  },
  options?: Options,
): SqlAdapter<Tx> {
  checkClient(libraries, db, "getQueryInterface", "a Sequelize instance");
  checkKnown(options as object | undefined, SEQUELIZE_OPTIONS);
  const { dialect, host, storage = host || ":memory:", dialectOptions } = (db as ConfiguredSequelize).options ?? {};
  if (dialect === "sqlite" && storage === ":memory:") throw sharedSessionError("Sequelize");
  return createAdapter<Tx>(libraries, {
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
}

/** Sequelize accepts statements until it sends its COMMIT or ROLLBACK. They all pass the instance's `query`. */
function guardSequelize(tx: SequelizeTransaction, scope: TransactionScope, hasServer: boolean): Guard {
  const { sequelize: db } = tx;
  if (tx.parent) fixName(tx, tx.name);
  endSavepointsWith(tx, tx, scope);
  /** The savepoints that the callback ends itself. A statement in an unrelated savepoint is that of another branch. */
  const manual = new Set<SequelizeTransaction>();
  const removeFromQuery = intercept(db, "query", (proceed, [statement, options]) => {
    const ambient = db.constructor["_cls"]?.get("transaction");
    const { transaction = ambient, completesTransaction } = Object(options) as Record<string, unknown>;
    if (!isWithin(transaction, tx)) return proceed();
    for (const savepoint of manual) {
      if (isWithin(transaction, savepoint) || isWithin(savepoint, transaction)) continue;
      scope.savepoints.share(savepoint.name);
      manual.delete(savepoint);
    }
    return admitUnlessEnding(scope, statement, completesTransaction === true, proceed);
  });
  const removeFromTransaction = intercept(db, "transaction", (proceed, [options, work]) => {
    const { transaction } = Object(options) as Record<string, unknown>;
    if (!isWithin(transaction, tx)) return proceed();
    if (typeof work === "function") return scope.nest(proceed);
    return (proceed() as Promise<SequelizeTransaction>).then((savepoint) => {
      manual.add(savepoint);
      return savepoint;
    });
  });
  scope.fate.commit = "unsent";
  // With `useCLS`, statements find their transaction in the async context. If Sequelize removed it there after a
  // rollback, the callback's later statements would commit separately. Commit hooks rely on that removal.
  if ("_clearCls" in tx) intercept(tx, "_clearCls", (proceed) => (tx.finished === "rollback" ? undefined : proceed()));
  return { tx, hasServer, remove: callingEach([removeFromQuery, removeFromTransaction, refuseCommit(tx, scope)]) };
}

function isWithin(transaction: unknown, outer: unknown): boolean {
  return (
    Boolean(transaction) && (transaction === outer || isWithin((transaction as SequelizeTransaction).parent, outer))
  );
}

/** Sequelize reuses names and renames a savepoint after its child, so its rollback could reach the wrong savepoint. */
function fixName(savepoint: unknown, name: string): void {
  Object.defineProperty(savepoint, "name", { configurable: true, get: () => name, set() {} });
}

/** Sequelize refuses the statements of a finished transaction, but not those of its savepoints. */
function endSavepointsWith(root: SequelizeTransaction, parent: SequelizeTransaction, scope: TransactionScope): void {
  intercept(parent.savepoints, "push", (proceed, [savepoint]) => {
    if (root.finished !== undefined) {
      scope.refuseAfterRollback();
      scope.close("ended");
      scope.assertOpen();
    }
    fixName(savepoint, `holdfast_nested_${nextSavepointId++}`);
    let finished: string | undefined;
    Object.defineProperty(savepoint, "finished", {
      configurable: true,
      get: () => finished ?? root.finished,
      set(state: string) {
        finished = state;
      },
    });
    // After a deadlock it fails without a statement, and its error must not replace that of the deadlock.
    intercept(savepoint as object, "commit", (commit) => scope.track(commit()));
    endSavepointsWith(root, savepoint as SequelizeTransaction, scope);
    return proceed();
  });
}
