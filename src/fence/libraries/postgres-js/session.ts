/**
 * When a session ends, postgres.js 3 rejects its transaction but still sends the callback's statements and the
 * ROLLBACK. On the closed connection that is an uncaught exception. After a reconnect they run outside the fence, or in
 * another caller's transaction.
 */
import { unlessAborted } from "../../../runtime/abort.ts";
import { nextTick } from "../../../runtime/clock.ts";
import type { Transaction } from "../../transaction/library.ts";
import type { Method } from "../../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";

interface Query extends Promise<unknown> {
  /** Sends the query, when it is first awaited. */
  handler?: (query: Query) => void;
  readonly strings?: readonly string[];
  readonly cursorRows?: number;
  /** Receives each batch of a cursor. The driver fetches the next one when it resolves. */
  readonly cursorFn?: Method;
  reject(error: unknown): void;
}
/** Only version 4 has the optional members. */
type Sql = Method &
  Record<"unsafe" | "file" | "savepoint", Method> &
  Partial<Record<"begin" | "batch" | "rollback", Method>>;

/**
 * Wraps `transaction`, so that nothing more is sent once it has rejected. `confineTx` returns what the body receives,
 * or undefined if the transaction does not use version 3.
 */
export function confinedToSession<Tx>(
  transaction: Transaction<Tx>,
  confineTx: (tx: Tx, session: Session) => Tx | undefined,
): Transaction<Tx> {
  return async (body) => {
    const session = new Session();
    try {
      await transaction((tx) => {
        const confined = confineTx(tx, session);
        return confined === undefined ? body(tx) : session.run(() => body(confined));
      });
    } catch (error) {
      session.end(error);
      throw error;
    }
  };
}

/** Version 3 sends statements even after its COMMIT, and version 4 until then. */
export function guardPostgresJs(tx: unknown, scope: TransactionScope): Guard | undefined {
  if (!isTransaction(tx) || !("file" in tx && "types" in tx)) return undefined;
  const session = new Session(scope);
  // After a lost connection, the transaction ends before the callback does.
  const end = (): void => session.end(scope.refusal());
  return { tx: session.confine(tx), hasServer: true, finish: end, remove: end };
}

/** postgres.js runs an array of queries that a callback returns, but not the promise of such an array. */
export function runReturnedQueries(tx: unknown, result: unknown): Promise<unknown> | undefined {
  return isTransaction(tx) && Array.isArray(result) ? Promise.all(result) : undefined;
}

/** Returns a function that makes the driver close `cursor` without waiting for its reader. */
function interruptible(cursor: Query, batchSize: number): (error?: Error) => void {
  const interruption = new AbortController();
  let read = cursor.cursorFn as Method;
  function deliver(rows: unknown[]): unknown {
    // After the last batch, the cursor no longer occupies the connection.
    if (rows.length < batchSize) return read(rows);
    const reading = unlessAborted(Promise.resolve(read(rows)), interruption.signal);
    // Version 3 repeats a batch when the reader closes the cursor, and ignores the result.
    reading.catch(() => {});
    return reading;
  }
  // An iterator sets a new function for each batch.
  Reflect.defineProperty(cursor, "cursorFn", {
    get: () => deliver,
    set(next: Method) {
      read = next;
    },
  });
  return (error) => interruption.abort(error);
}

function isTransaction(tx: unknown): tx is Sql {
  return typeof tx === "function" && "unsafe" in tx && "savepoint" in tx;
}

/** A transaction of version 4 has `begin`. */
export function isVersion3(tx: unknown): tx is Sql {
  return isTransaction(tx) && !("begin" in tx);
}

export class Session {
  #end: { readonly error: unknown } | undefined;
  readonly #savepoints = new Set<(error: unknown) => void>();

  readonly #scope: TransactionScope | undefined;

  /** With `scope`, the session also ends with it. */
  constructor(scope?: TransactionScope) {
    this.#scope = scope;
  }

  end(error: unknown): void {
    this.#end = { error };
    for (const reject of this.#savepoints) reject(error);
  }

  /** Never settles after the end, because the driver would then commit or roll back. */
  async run<T>(body: () => Promise<T>): Promise<T> {
    try {
      return await body();
    } finally {
      await new Promise<void>((resolve) => this.#ifOpen(resolve, () => {}));
    }
  }

  confine(sql: Sql, isNested = false): Sql {
    const confined = Object.assign(this.#checked(sql), sql, {
      unsafe: this.#checked(sql.unsafe),
      file: this.#checked(sql.file),
      savepoint: this.#nesting(sql.savepoint),
    });
    const { begin, batch, rollback } = sql;
    if (begin !== undefined) confined.begin = this.#nesting(begin);
    if (batch !== undefined) confined.batch = this.#checked(batch);
    if (rollback !== undefined) {
      confined.rollback = () =>
        new Promise((resolve, reject) => {
          const proceed = (): void => {
            this.#scope?.savepoints.noteRollback();
            resolve(rollback());
          };
          this.#ifOpen(proceed, reject, isNested ? undefined : "ROLLBACK");
        });
    }
    return confined;
  }

  #checked(create: Method): Method {
    return (...parameters) => {
      const query = create(...parameters) as Query;
      const send = query?.handler;
      if (send === undefined) return query;
      // Version 4 passes the handler on to a query that it derives from this one.
      const handler = (sent: Query): void => {
        const text = sent.strings?.join(" ? ") ?? "";
        const proceed = (): void => {
          if (sent.cursorRows) this.#scope?.streams.addEnding(sent, interruptible(sent, sent.cursorRows));
          send(sent);
          // The driver sends statements in order, so nothing waits for this one. The query of a cursor may never settle.
          this.#scope?.savepoints.noteStatement(text, sent.cursorRows ? undefined : sent);
        };
        const refuse = (reason: unknown): void => {
          // As in the driver, a query that nobody awaits causes no unhandled rejection.
          sent.catch(() => {});
          sent.reject(reason);
        };
        this.#ifOpen(proceed, refuse, text);
      };
      query.handler = Object.assign(handler, send);
      return query;
    };
  }

  #nesting(begin: Method): Method {
    return (...parameters) => {
      const run = (): Promise<unknown> => this.#savepoint(begin, parameters);
      return this.#scope?.nest(run) ?? run();
    };
  }

  /** The parameters are a template literal, or an optional name and a callback. */
  #savepoint(begin: Method, parameters: unknown[]): Promise<unknown> {
    const isTemplate = Array.isArray(parameters[0]);
    const { promise, resolve, reject } = Promise.withResolvers();
    const body = (inner: Sql): Promise<unknown> =>
      this.run(async () => {
        const confined = this.confine(inner, true);
        const result = isTemplate ? confined(...parameters) : (parameters.at(-1) as Method)(confined);
        return await (runReturnedQueries(confined, result) ?? result);
      });
    const name = isTemplate ? [] : parameters.slice(0, -1);
    this.#savepoints.add(reject);
    this.#ifOpen(() => void Promise.resolve(begin(...name, body)).then(resolve, reject), reject);
    return promise.finally(() => this.#savepoints.delete(reject));
  }

  /** Waits for pending microtasks, because the driver rejects a running statement before it rejects the transaction. */
  #ifOpen(proceed: () => void, refuse: (error: unknown) => void, statement?: string): void {
    nextTick(() => {
      if (this.#end !== undefined) return refuse(this.#end.error);
      const refusal = this.#scope?.refusal(statement);
      return refusal === undefined ? proceed() : refuse(refusal);
    });
  }
}
