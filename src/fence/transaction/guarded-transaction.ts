/** Runs a library's transaction so that no statement of its callback takes effect outside it. */
import { unlessAborted } from "../../runtime/abort.ts";
import { nextTick } from "../../runtime/clock.ts";
import type { Libraries, Transaction } from "./library.ts";
import type { Watching } from "./mysql/lane.ts";
import { asCallbackOn, type Database } from "./nesting.ts";
import { descendFrom, leave } from "./scope/ancestors.ts";
import type { Fate } from "./scope/fate.ts";
import { type Guard, TransactionScope } from "./scope/scope.ts";
import { watchConnection } from "./watched-connection.ts";

/** The bodies that `guardedTransaction` has passed on. They need no second guard. */
export const guardedBodies: WeakSet<object> = new WeakSet();

/** Calls `transaction`. `body` uses `attempt.tx` for its own statements, and `attempt.run` for the application's. */
export async function guardedTransaction<Tx>(
  libraries: Libraries,
  transaction: Transaction<Tx>,
  body: (attempt: TransactionAttempt<Tx>) => Promise<unknown>,
): Promise<void> {
  const call = {};
  const attempts: TransactionAttempt<Tx>[] = [];
  let isImmediate = true;
  function begin(tx: Tx): Promise<unknown> {
    const attempt = new TransactionAttempt(libraries, tx, call, isImmediate);
    attempts.push(attempt);
    const running = attempt.watch(() => body(attempt));
    // A `transaction` function that ignores this promise is reported by the call, and must not crash the process too.
    running.catch(() => {});
    return running;
  }
  const registering: Transaction<Tx> = (confined) => {
    guardedBodies.add(confined);
    return transaction(confined);
  };
  try {
    const ending = descendFrom(call, () => libraries.confine(registering)(begin));
    isImmediate = false;
    await ending;
    // A library may resolve if the callback calls its `rollback`.
    attempts.at(-1)?.fate.assertNotRolledBack();
  } finally {
    for (const attempt of attempts) attempt.end();
    leave(call);
  }
}

/** One transaction. A `transaction` function may make several, as after a serialization failure. */
export class TransactionAttempt<Tx> {
  readonly libraries: Libraries;
  readonly tx: Tx;
  /** Whether `transaction` has passed `tx` synchronously. */
  readonly isImmediate: boolean;
  /** Whether the `transaction` call has settled. */
  hasEnded = false;
  readonly #scope: TransactionScope;
  #database: Database | undefined;
  #guard: Guard | undefined;
  #watching: Watching | undefined;

  constructor(libraries: Libraries, tx: Tx, call: object, isImmediate: boolean) {
    this.libraries = libraries;
    this.tx = tx;
    this.isImmediate = isImmediate;
    this.#scope = new TransactionScope(tx, call, libraries);
  }

  get fate(): Fate {
    return this.#scope.fate;
  }

  /** Call it before `run`. Resolves to undefined for an unknown library. */
  async installGuard(database?: Database): Promise<Guard | undefined> {
    this.#database = database;
    return (this.#guard = await this.libraries.guard(this.tx, this.#scope));
  }

  /** Runs `work`, and rejects if the transaction has been rolled back meanwhile. */
  async watch(work: () => Promise<unknown>): Promise<unknown> {
    this.libraries.refuseUnsupported(this.tx);
    this.#watching = await watchConnection(this.libraries, this.tx, this.fate);
    try {
      return await this.#reportingRollback(work);
    } finally {
      this.#watching?.stop();
    }
  }

  /**
   * Calls `callback` with a `tx` that refuses statements once the callback has settled or `signal` has aborted.
   * `onStart` receives the callback's own promise, which can outlast this call.
   */
  async run(
    callback: (tx: Tx) => unknown,
    signal?: AbortSignal,
    onStart?: (running: Promise<unknown>) => void,
  ): Promise<unknown> {
    const scope = this.#scope;
    const guard = this.#guard;
    const tx = (guard?.tx ?? this.tx) as Tx;
    return await this.#reportingRollback(async () => {
      try {
        const work = async (): Promise<unknown> => await this.libraries.runResult(tx, callback(tx));
        const running = descendFrom(scope, () => asCallbackOn(this.#database, work));
        onStart?.(running);
        const result = await unlessAborted(running, signal);
        // A statement that the callback has started without awaiting it takes a few microtasks to reach the guard.
        if (guard !== undefined) await new Promise<void>((resolve) => nextTick(resolve));
        scope.close("returned");
        await this.#drain();
        return result;
      } catch (error) {
        scope.close("failed", error);
        if (guard?.limitsRollback !== true) await this.#drain();
        throw error;
      } finally {
        await guard?.finish?.();
        // A `transaction` function that does not await its body can end before the guard exists.
        if (this.hasEnded) this.end();
      }
    });
  }

  end(): void {
    this.hasEnded = true;
    if (this.#watching?.mayStillCommit() === true) this.fate.doubt = "final";
    this.#watching?.stop();
    this.#scope.close("ended");
    this.#guard?.remove?.();
    leave(this.#scope);
  }

  async #drain(): Promise<void> {
    await this.#scope.drain();
    await this.#watching?.drain();
  }

  async #reportingRollback(work: () => Promise<unknown>): Promise<unknown> {
    const result = await work().catch((error: unknown) => Promise.reject(this.fate.explain(error)));
    this.fate.assertNotRolledBack();
    return result;
  }
}
