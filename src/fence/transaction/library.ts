/** What the transaction code must know about a database library. Only `src/fence/libraries/` implements it. */
import type { MysqlConnection } from "./mysql/connection.ts";
import { originalOf } from "./scope/intercept.ts";
import { type ErrorForms, ErrorReader } from "./scope/outcome.ts";
import type { Guard, TransactionScope } from "./scope/scope.ts";
import type { Streams } from "./scope/streams.ts";

export type Transaction<Tx> = (body: (tx: Tx) => Promise<unknown>) => PromiseLike<unknown>;

/**
 * A `transaction` function can pass any object, and an ORM's object contains a driver's. Each method therefore receives
 * the objects of other libraries too, for which it must do nothing and return false or undefined.
 */
export interface Library {
  readonly errors?: ErrorForms;
  /** Whether an adapter has received a transaction in place of the pool or root object. */
  isTransaction?(client: object): boolean;
  /** Whether statements on the pool or root object would join a transaction of the application. */
  hasAmbientTransaction?(client: object): boolean;
  /** Wraps a transaction, so that the library sends nothing more once it has rejected. */
  confine?<Tx>(transaction: Transaction<Tx>): Transaction<Tx>;
  /** Throws `TypeError` for a version that can be neither guarded nor sealed. */
  refuseUnsupported?(tx: object): void;
  /** Keeps the end of the session from becoming an uncaught exception. */
  ignoreSessionErrors?(tx: object): void;
  guard?(tx: object, scope: TransactionScope, libraries: Libraries): Guard | undefined | Promise<Guard | undefined>;
  /** Returns what to await in place of a callback's `result`. */
  runResult?(tx: object, result: unknown): Promise<unknown> | undefined;
  /** If a statement's `result` is the library's kind of stream, adds it to `streams` and returns true. */
  trackStream?(result: unknown, streams: Streams): boolean;
  /** Whether the transaction is known to be open. */
  isOpen?(tx: object): boolean;
  /** Whether the transaction is known to be only a savepoint. */
  isSavepoint?(tx: object): boolean;
  /** Whether the library has begun to commit or roll back. */
  hasFinished?(tx: object): boolean;
  /** Whether the driver reports that its connection has no open transaction. */
  hasLeftTransaction?(tx: object): boolean;
  /** Whether a COMMIT or ROLLBACK returns the connection to the pool, even if the callback still runs. */
  releasesEarly?(tx: object): boolean;
  /** Returns the transaction's connection, or a promise of it. */
  connectionOf?(tx: object): unknown;
  /** Whether a result of `connectionOf` belongs to a driver for PostgreSQL or MySQL. */
  isServerConnection?(connection: object): boolean;
  /** Recognizes a result of `connectionOf` that leads to MySQL. */
  asMysqlConnection?(connection: object, tx: object): MysqlConnection | undefined;
}

type Predicate =
  | "isTransaction"
  | "hasAmbientTransaction"
  | "isOpen"
  | "isSavepoint"
  | "hasFinished"
  | "hasLeftTransaction"
  | "releasesEarly"
  | "isServerConnection";

/** Passes each request to the libraries in order, until one recognizes the object. */
export class Libraries {
  readonly errors: ErrorReader;
  readonly #list: readonly Library[];

  constructor(list: readonly Library[]) {
    this.#list = list;
    this.errors = new ErrorReader(list.flatMap((library) => library.errors ?? []));
  }

  /** Whether `predicate` is true of `value` in any library. */
  test(predicate: Predicate, value: unknown): boolean {
    return this.#list.some((library) => library[predicate]?.(Object(value) as object));
  }

  confine<Tx>(transaction: Transaction<Tx>): Transaction<Tx> {
    return this.#list.reduce((inner, library) => library.confine?.(inner) ?? inner, transaction);
  }

  refuseUnsupported(tx: unknown): void {
    for (const library of this.#list) library.refuseUnsupported?.(Object(tx) as object);
  }

  ignoreSessionErrors(tx: unknown): void {
    for (const library of this.#list) library.ignoreSessionErrors?.(Object(tx) as object);
  }

  /** Resolves to undefined for an unknown library. */
  async guard(tx: unknown, scope: TransactionScope): Promise<Guard | undefined> {
    for (const library of this.#list) {
      const guard = await library.guard?.(Object(tx) as object, scope, this);
      if (guard !== undefined) return guard;
    }
    return undefined;
  }

  runResult(tx: unknown, result: unknown): unknown {
    return this.#first((library) => library.runResult?.(Object(tx) as object, result)) ?? result;
  }

  trackStream(result: unknown, streams: Streams): boolean {
    return this.#list.some((library) => library.trackStream?.(result, streams));
  }

  /** Whether an ORM's transaction runs on a driver for PostgreSQL or MySQL, and not on SQLite. */
  async isOnServer(tx: object): Promise<boolean> {
    return this.test("isServerConnection", await this.#connectionOf(tx));
  }

  /** Resolves to undefined for an unknown library or another database. */
  async mysqlConnectionOf(transaction: unknown): Promise<MysqlConnection | undefined> {
    const tx = Object(transaction) as object;
    const connection = await this.#connectionOf(tx);
    return this.#first((library) => library.asMysqlConnection?.(connection, tx));
  }

  /** Resolves to an empty object for an unknown library. */
  async #connectionOf(tx: object): Promise<object> {
    return Object(originalOf(await this.#first((library) => library.connectionOf?.(tx)))) as object;
  }

  #first<T>(resultOf: (library: Library) => T | undefined): T | undefined {
    for (const library of this.#list) {
      const result = resultOf(library);
      if (result !== undefined) return result;
    }
    return undefined;
  }
}
