/** Runs a library's transaction so that no statement of its callback takes effect outside it. */
import { nextTick } from "../../runtime/clock.ts";
import { confinedToSession, runReturnedQueries } from "../adapters/postgres-js-session.ts";
import { watchForRollback } from "../mysql/rollback.ts";
import { mentions, ROLLED_BACK, withCommitNotice } from "../transaction/outcome.ts";
import { guardDriver } from "./drivers.ts";
import { guardOrm } from "./orms.ts";
import { guardPrisma } from "./prisma.ts";
import { descendFrom, type Guard, leave, Scope } from "./scope.ts";

/**
 * How a statement fails after a rollback by the database: with our refusal, that of MySQL or Sequelize, or a lost
 * savepoint.
 */
const CONSEQUENCES = [ROLLED_BACK, "READ ONLY transaction", "rollback has been called", "SAVEPOINT"];

/** Calls `transaction`. `body` uses `attempt.tx` for its own statements, and `attempt.run` for the application's. */
export async function guardedTransaction<Tx>(
  transaction: (body: (tx: Tx) => Promise<unknown>) => PromiseLike<unknown>,
  body: (attempt: Attempt<Tx>) => Promise<unknown>,
): Promise<void> {
  const call = {};
  const attempts: Attempt<Tx>[] = [];
  function begin(tx: Tx): Promise<unknown> {
    const attempt = new Attempt(tx, call);
    attempts.push(attempt);
    return attempt.watch(() => body(attempt));
  }
  try {
    await descendFrom(call, () => confinedToSession(transaction, begin));
    // A statement that the callback did not await can deadlock ahead of the COMMIT, which then succeeds.
    attempts.at(-1)?.assertNotRolledBack();
  } catch (error) {
    throw attempts.some((attempt) => attempt.mayHaveCommitted) ? withCommitNotice(error) : error;
  } finally {
    for (const attempt of attempts) attempt.end();
    leave(call);
  }
}

/** One transaction. A `transaction` function may make several, as after a serialization failure. */
export class Attempt<Tx> {
  readonly tx: Tx;
  readonly #scope: Scope;
  #guard: Guard | undefined;
  #hasEnded = false;

  constructor(tx: Tx, call: object) {
    this.tx = tx;
    this.#scope = new Scope(tx, call);
  }

  /** Whether the database has rolled the transaction back on its own. */
  get isRolledBack(): boolean {
    return this.#scope.rollbackError !== undefined;
  }

  get mayHaveCommitted(): boolean {
    return this.#scope.mayHaveCommitted;
  }

  /** Runs `work`, and rejects if MySQL has rolled the transaction back meanwhile. */
  async watch(work: () => Promise<unknown>): Promise<unknown> {
    const stop = await watchForRollback(this.tx, (error) => (this.#scope.rollbackError ??= error));
    try {
      return await this.#reportingRollback(work);
    } finally {
      stop?.();
    }
  }

  /** Calls `callback` with a `tx` that refuses statements once the callback has settled. */
  async run(callback: (tx: Tx) => unknown): Promise<unknown> {
    const scope = this.#scope;
    const target = Object(this.tx) as object;
    const guard = guardDriver(target, scope) ?? guardOrm(target, scope) ?? (await guardPrisma(target, scope));
    const tx = (guard?.tx ?? this.tx) as Tx;
    this.#guard = guard;
    return await this.#reportingRollback(async () => {
      try {
        const result = await descendFrom(scope, async () => await runReturnedQueries(tx, callback(tx)));
        // A statement that the callback has started without awaiting it takes a few microtasks to reach the guard.
        if (guard !== undefined) await new Promise<void>((resolve) => nextTick(resolve));
        scope.close("returned");
        return result;
      } catch (error) {
        scope.close("failed", error);
        throw error;
      } finally {
        // It fails only if the transaction has ended, which the library reports itself.
        await guard?.drain?.().catch(() => {});
        // A `transaction` function that does not await its body can end before the guard exists.
        if (this.#hasEnded) this.end();
      }
    });
  }

  assertNotRolledBack(): void {
    if (this.isRolledBack) throw this.#scope.rollbackError;
  }

  end(): void {
    this.#hasEnded = true;
    this.#scope.close("ended");
    this.#guard?.remove?.();
    leave(this.#scope);
  }

  /** The caller decides on a retry by the error, so the rollback's own error replaces that of a refused statement. */
  async #reportingRollback(work: () => Promise<unknown>): Promise<unknown> {
    const result = await work().catch((error: unknown) => {
      if (CONSEQUENCES.some((text) => mentions(error, text))) this.assertNotRolledBack();
      throw error;
    });
    this.assertNotRolledBack();
    return result;
  }
}
