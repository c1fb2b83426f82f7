/** The period in which a callback may use its transaction, and the statements that it has started. */
import { ConfigError } from "../../../runtime/errors.ts";
import { ancestors, descendsFrom } from "./ancestors.ts";
import { isStandardControl, textOf } from "./ending.ts";
import { Fate } from "./fate.ts";
import { originalOf } from "./intercept.ts";
import type { ErrorReader } from "./outcome.ts";
import { Savepoints } from "./savepoints.ts";
import { Streams, type StreamTracker } from "./streams.ts";

const CAUSES = {
  returned: "its callback has returned. Await every statement before the callback returns.",
  failed: "its callback has failed or lost its lock, so it is rolled back.",
  "rolled back": "an earlier error has rolled it back. Repeat the whole transaction.",
  ended: "it was committed or rolled back while its callback was running.",
};

export function unfinishedSavepointError(): ConfigError {
  return new ConfigError("a callback ended while its nested transaction was running. Await the nested transaction.");
}

/** The scopes from whose callbacks the caller descends. */
export function enclosingScopes(): TransactionScope[] {
  return ancestors().filter((each) => each instanceof TransactionScope);
}

/** The innermost of those on `tx`. */
export function callerScopeOn(tx: unknown): TransactionScope | undefined {
  return enclosingScopes().findLast((scope) => scope.tx === originalOf(tx));
}

function refusalFor(reason: keyof typeof CAUSES, cause: unknown): Error {
  const message = `the statement was not sent, because the transaction has ended: ${CAUSES[reason]}`;
  return new ConfigError(message, cause === undefined ? undefined : { cause });
}

export class TransactionScope {
  readonly tx: unknown;
  readonly fate: Fate;
  readonly savepoints: Savepoints;
  readonly streams: Streams;
  /** Undefined if the library has lost the async context of the `transaction` call. */
  readonly #call: object | undefined;
  readonly #pending = new Set<Promise<unknown>>();
  #end: { readonly reason: keyof typeof CAUSES; readonly cause: unknown } | undefined;

  /** `call` is the ancestor that stands for the `transaction` call. */
  constructor(tx: unknown, call: object, libraries: StreamTracker & { readonly errors: ErrorReader }) {
    this.tx = originalOf(tx);
    this.fate = new Fate(libraries.errors);
    this.savepoints = new Savepoints(this.fate);
    this.streams = new Streams(libraries);
    this.#call = descendsFrom(call) ? call : undefined;
  }

  get isOpen(): boolean {
    return this.#end === undefined;
  }

  /** Only the first reason counts. */
  close(reason: keyof typeof CAUSES, cause?: unknown): void {
    if (this.#end !== undefined) return;
    this.#end = { reason, cause };
    if (reason !== "returned") return this.streams.endAll(this.refusal());
    this.streams.endAbandoned();
    if (this.savepoints.isNesting) this.fate.noteEnd("rolled back", unfinishedSavepointError());
  }

  /** The error for a new statement of the callback, or undefined if it may be sent. On MySQL, the `Watch` reads it. */
  refusal(statement?: unknown): Error | undefined {
    if (this.#end !== undefined) return refusalFor(this.#end.reason, this.#end.cause);
    return !this.fate.isWatched && isStandardControl(textOf(statement)) ? this.fate.refuseControl() : undefined;
  }

  assertOpen(statement?: unknown): void {
    const refusal = this.refusal(statement);
    if (refusal !== undefined) throw refusal;
  }

  /** For a library in which the database itself does not refuse statements after its rollback. */
  refuseAfterRollback(): void {
    if (!this.fate.isRolledBack) return;
    const refusal = refusalFor("rolled back", this.fate.rollbackError);
    this.fate.noteConsequence(refusal);
    throw refusal;
  }

  /** Whether the caller is the fence, the library or a commit hook. Those use the transaction after the callback. */
  isCalledByOwner(): boolean {
    return !descendsFrom(this) && (this.#call === undefined || descendsFrom(this.#call));
  }

  /** Calls `send` for a statement of the callback. Throws if it is refused. */
  admit<T>(statement: unknown, send: () => T): T {
    this.assertOpen(statement);
    return this.observe(statement, send);
  }

  /** Calls `send`, and takes note of what its statement does to the transaction. */
  observe<T>(statement: unknown, send: () => T): T {
    const result = send();
    if (this.isOpen) this.savepoints.noteStatement(textOf(statement), result);
    return this.track(this.streams.add(result));
  }

  /** Like `admit`, for a method that the owner calls too. */
  async admitShared(statement: unknown, send: () => unknown): Promise<unknown> {
    if (this.isOpen || !this.isCalledByOwner()) return await this.admit(statement, send);
    return await (/^commit;?$/i.test(textOf(statement)) ? this.fate.observeCommit(send) : send());
  }

  /** If `result` is a promise, makes `drain` wait for it and takes note of its error. */
  track<T>(result: T): T {
    if (!(result instanceof Promise)) return result;
    const settled = result.then(
      () => (this.fate.mayBeAborted = false),
      (error: unknown) => this.fate.noteFailure(error),
    );
    this.#pending.add(settled);
    // A new promise, so that an error which the callback ignores remains an unhandled rejection.
    return result.finally(() => this.#pending.delete(settled)) as T;
  }

  /** Calls `run`, which is the library's method for a nested transaction. */
  nest(run: () => unknown): Promise<unknown> {
    return this.isOpen ? this.savepoints.nest(run) : (run() as Promise<unknown>);
  }

  /** Waits for the admitted statements, which the last check or the COMMIT could otherwise overtake. */
  async drain(): Promise<void> {
    await Promise.all(this.#pending);
  }
}

/** Keeps a callback of one library within its scope. */
export interface Guard {
  /** What the callback receives. */
  readonly tx: unknown;
  /** Whether the transaction is certainly on a server. A library's own test driver must get no further statements. */
  readonly hasServer: boolean;
  /** Whether the library's ROLLBACK waits behind running statements, and has a timeout that must still apply. */
  readonly limitsRollback?: boolean;
  /** Runs when the callback has settled and its tracked statements have finished. */
  readonly finish?: () => unknown;
  /** Runs when the transaction has ended. */
  readonly remove?: () => void;
}
