/** The database's part of a call of `fencedTransaction`: it begins, enters the fence, runs the callback and commits. */
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import type { FencedCallback } from "../../core/locks/holds/fenced-callbacks.ts";
import type { LockSet } from "../../core/locks/recipes/lock-set.ts";
import { whenAborted } from "../../runtime/abort.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { openRow, streamFlagOf } from "../sql/fence.ts";
import type { HeldSession } from "../sql/held-session.ts";
import type { FenceRow } from "../sql/row.ts";
import type { SqlQuery } from "../sql/statements.ts";
import { guardedTransaction, type TransactionAttempt } from "./guarded-transaction.ts";
import type { Libraries, Transaction } from "./library.ts";
import { hookStreams } from "./mysql/streams.ts";
import { ambientTransactionError, type Database, enclosingDatabases, refuseNesting } from "./nesting.ts";
import type { FencedTransactionOptions } from "./options.ts";
import { type AdapterTraits, adapterTraits } from "./own-transaction.ts";
import { originalOf } from "./scope/intercept.ts";
import { enclosingScopes } from "./scope/scope.ts";
import { Seal } from "./seal.ts";

/** Keeps a lock reserved for a callback that outlasts its rollback. A mock or a copy of a lock lacks it. */
const RESERVE_FOR = Symbol.for("holdfast.reserveFor");
type Reservable = HeldLock & { [RESERVE_FOR]?: (callback: FencedCallback) => void };

export type Held = HeldLock | LockSet;
type Options = FencedTransactionOptions<unknown>;
export type Callback = (tx: unknown, held: never) => unknown;

/** A lock, and the resource whose fence it enters. */
export interface Entry {
  readonly lock: HeldLock;
  readonly resource: string;
}

/** One call of the body. `transaction` may make several, as after a serialization failure. */
interface BodyCall {
  readonly attempt: TransactionAttempt<unknown>;
  readonly query: SqlQuery;
  readonly row: FenceRow;
  state: "running" | "done" | "failed";
  /** The result or the error. */
  outcome?: unknown;
  /** Only for a library without a guard. */
  seal?: Seal;
  /** Whether the fence may have ended the session, so that the library reports only that its ROLLBACK has failed. */
  mayHaveEndedSession?: boolean;
}

export class FencedCall {
  committed: { readonly result: unknown } | undefined;
  mayHaveCommitted = false;
  readonly #options: Options;
  readonly #callback: Callback;
  readonly #libraries: Libraries;
  readonly #adapter: AdapterTraits;
  readonly #enclosing: readonly Database[] = [];
  #lastAttempt: Promise<unknown> | undefined;

  /** Throws if the caller is known to be in a transaction on the same database. */
  constructor(libraries: Libraries, options: Options, callback: Callback) {
    this.#options = options;
    this.#callback = callback;
    this.#libraries = libraries;
    this.#adapter = adapterTraits.get(options.transaction) ?? { client: options.transaction };
    if (options.independent === true) return;
    this.#enclosing = enclosingDatabases();
    refuseNesting(this.#enclosing, this.#adapter);
    if (libraries.test("hasAmbientTransaction", this.#adapter.client)) throw ambientTransactionError();
  }

  /** A wrapper may repeat its request after an error. That must not apply the changes twice. */
  run(held: Held, entries: readonly Entry[]): Promise<unknown> {
    if (this.#lastAttempt === undefined || !this.mayHaveCommitted) this.#lastAttempt = this.#attempt(held, entries);
    return this.#lastAttempt;
  }

  async #attempt(held: Held, entries: readonly Entry[]): Promise<unknown> {
    const calls: BodyCall[] = [];
    try {
      const result = await this.#transaction(held, entries, calls);
      this.committed = { result };
      this.mayHaveCommitted = true;
      return result;
    } catch (error) {
      this.mayHaveCommitted ||= !(await this.#isRolledBack(calls, error));
      throw error;
    }
  }

  async #fenced(held: Held, entries: readonly Entry[], call: BodyCall): Promise<unknown> {
    for (const { lock, resource } of entries) await this.#options.fence.enter(call.query, resource, lock);
    // Another pool can lead to the same database.
    const database = { client: this.#adapter.client, id: await call.row.assertLocked() };
    refuseNesting(this.#enclosing, database);
    // The wait for a connection or for the row may have outlasted the lock.
    held.assertHeld();

    const loss = new AbortController();
    // A graceful shutdown also aborts the signal, but the lock stays held so that the work can finish.
    const noteAbort = (lock: HeldLock): void => {
      if (!lock.isHeld()) loss.abort(lock.signal.reason);
    };
    // The lock of a mock manager may have no signal.
    const listeners = entries.map(({ lock }) => lock.signal && whenAborted(lock.signal, () => noteAbort(lock)));
    try {
      const isGuarded = (await call.attempt.installGuard(database)) !== undefined;
      return await (isGuarded ? this.#runGuarded(held, call, loss) : this.#runSealed(held, call, loss));
    } finally {
      for (const stopListening of listeners) stopListening?.();
    }
  }

  async #runGuarded(held: Held, call: BodyCall, loss: AbortController): Promise<unknown> {
    try {
      return await this.#runCallback(held, call, loss);
    } catch (error) {
      if (await hasEndedUnnoticed(call)) this.mayHaveCommitted = true;
      // The callback can no longer restore the settings that it has changed, and MySQL does not roll them back.
      call.mayHaveEndedSession =
        loss.signal.aborted && call.row.dialect === "mysql" && this.#adapter.canEndSession === true;
      const hasSession = !call.attempt.hasEnded;
      if (call.mayHaveEndedSession && hasSession) await Promise.allSettled([call.row.run("end-session")]);
      throw error;
    }
  }

  async #runSealed(held: Held, call: BodyCall, loss: AbortController): Promise<unknown> {
    const { canEndSession = false } = this.#adapter;
    const seal = new Seal(call.attempt, call.row, canEndSession);
    await seal.open();
    call.seal = seal;
    call.mayHaveEndedSession = canEndSession;
    await seal.restrictSession();
    held.assertHeld();
    // The connection must not return to the pool while the callback can still use it.
    if (!canEndSession) whenAborted(loss.signal, () => seal.rollBackEarly());
    return await this.#runCallback(held, call, loss, canEndSession);
  }

  async #runCallback(
    held: Held,
    { attempt, row }: BodyCall,
    loss: AbortController,
    isInterruptible = true,
  ): Promise<unknown> {
    const locks: readonly Reservable[] = "locks" in held ? held.locks : [held];
    const reserve = (running: Promise<unknown>): void => {
      const callback = { running, interruption: loss, isRolledBack: (): boolean => attempt.hasEnded };
      for (const lock of locks) lock[RESERVE_FOR]?.(callback);
    };
    const result = await attempt.run(
      (tx) => this.#callback(tx, held as never),
      isInterruptible ? loss.signal : undefined,
      reserve,
    );
    held.assertHeld();
    // An error that the callback caught may have ended the transaction, and PostgreSQL answers its COMMIT without an
    // error.
    await row.assertLocked();
    return result;
  }

  /** Appends each call of the body to `calls`, and resolves to the result of the last. */
  async #transaction(held: Held, entries: readonly Entry[], calls: BodyCall[]): Promise<unknown> {
    const [{ lock, resource }] = entries as [Entry];
    const flags = entries.flatMap((entry) => streamFlagOf(this.#options.fence, entry.resource, entry.lock) ?? []);
    const outerScopes = enclosingScopes();
    const ending = this.#begin(async (attempt, query) => {
      const { tx } = attempt;
      // An ORM needs a round trip to begin a transaction, so one that it passes at once is older than this call.
      const isReused =
        (attempt.isImmediate && this.#libraries.test("isOpen", tx)) ||
        outerScopes.some((each) => each.isOpen && each.tx === originalOf(tx));
      if (isReused || this.#libraries.test("isSavepoint", tx)) throw ambientTransactionError();
      const row = openRow(this.#options.fence, query, resource, lock);
      const call: BodyCall = { attempt, query, row, state: "running" };
      calls.push(call);
      try {
        const start = (): Promise<unknown> => this.#fenced(held, entries, call);
        call.outcome = await row.whileHeld(() => held.isHeld(), start, this.#sessionOf(tx), flags);
        held.assertHeld();
        await call.seal?.close();
        call.state = "done";
      } catch (error) {
        await call.seal?.abandon();
        call.outcome = error;
        call.state = "failed";
        throw error;
      }
    });
    await ending.catch((error: unknown) => {
      const last = calls.at(-1);
      if (last?.state !== "failed" || last.mayHaveEndedSession !== true) throw error;
    });
    const last = calls.at(-1);
    // `transaction` has rolled back without rethrowing the error.
    if (last?.state === "failed") throw last.outcome;
    if (last?.state !== "done") {
      this.mayHaveCommitted ||= last !== undefined;
      throw new ConfigError(
        "transaction must call its argument and await the result, and the callback must not end the transaction",
      );
    }
    if (this.#libraries.test("isOpen", last.attempt.tx)) {
      this.mayHaveCommitted = true;
      throw ambientTransactionError();
    }
    return last.outcome;
  }

  #sessionOf(tx: unknown): HeldSession {
    const libraries = this.#libraries;
    return {
      hookStreams: async (hooks) => hookStreams(await libraries.mysqlConnectionOf(tx), hooks),
      releasesEarly: libraries.test("releasesEarly", tx),
      isConflict: (error) => libraries.errors.isConflict(error),
    };
  }

  async #begin(body: (attempt: TransactionAttempt<unknown>, query: SqlQuery) => Promise<void>): Promise<void> {
    const { transaction, query } = this.#options;
    await guardedTransaction(this.#libraries, transaction as Transaction<unknown>, async (attempt) => {
      const { tx } = attempt;
      // The fence may terminate this session.
      this.#libraries.ignoreSessionErrors(tx);
      await body(attempt, (sql, values) => query(tx, sql, values));
      return {};
    });
  }

  /** Whether none of `calls` can have been committed, given that `transaction` rejected with `error`. */
  async #isRolledBack(calls: readonly BodyCall[], error: unknown): Promise<boolean> {
    const last = calls.at(-1);
    if (last === undefined) return true;
    for (const { attempt, row } of calls) {
      const { doubt } = attempt.fate;
      if (doubt === "final" || (doubt === "provisional" && !(await this.#confirmRollback(row)))) return false;
    }
    if (calls.every(({ attempt }) => attempt.fate.commit === "unsent")) return true;
    const { errors } = this.#libraries;
    const isUnknownFailure = last.state === "done" && !errors.isRefusal(error);
    // A deferred trigger can raise any SQLSTATE.
    if (isUnknownFailure && !errors.isPostgresError(error)) return false;
    // The body's own error may have any message.
    if (last.state !== "done" && error !== last.outcome && errors.isAfterCommit(error)) return false;
    if (!isUnknownFailure && this.#adapter.isHookless === true) return true;
    for (const { state, row } of calls) if (state === "done" && !(await this.#confirmRollback(row))) return false;
    return true;
  }

  /** A hook that runs after the commit can fail with the same error as a COMMIT, so only the server can tell. */
  async #confirmRollback(row: FenceRow): Promise<boolean> {
    let isConfirmed = false;
    await this.#begin(async (_, query) => {
      isConfirmed = await row.wasRolledBack(query);
      // A commit would run the hooks again.
      throw new Error("Holdfast rolls back the transaction in which it checks the outcome of a failed commit");
    }).catch(() => {});
    return isConfirmed;
  }
}

/** Whether the transaction has ended in a way that its `Fate` does not know, as through a file of SQL that a driver runs. */
async function hasEndedUnnoticed({ attempt, row }: BodyCall): Promise<boolean> {
  if (attempt.fate.isWatched || attempt.fate.isRolledBack || attempt.hasEnded) return false;
  const { libraries, tx } = attempt;
  if (libraries.test("hasLeftTransaction", tx)) return true;
  return await row.hasEnded().catch((error: unknown) => libraries.errors.isAfterCommit(error));
}
