/** The period in which a callback may use its transaction. */
import { AsyncLocalStorage } from "node:async_hooks";
import { disableStorage } from "../../core/locks/holds/nesting.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { ROLLED_BACK } from "../transaction/outcome.ts";
import { originalOf } from "./intercept.ts";

const CAUSES = {
  returned: "its callback has returned. Await every statement before the callback returns.",
  failed: "its callback has failed, so it is rolled back.",
  "rolled back": `${ROLLED_BACK}. Repeat the whole transaction.`,
  ended: "it was committed or rolled back while its callback was running.",
};

/** The `transaction` calls and the callbacks from which the current code descends. */
const ancestors = new AsyncLocalStorage<readonly object[]>();
const running = new Set<object>();

/** Makes `ancestor` known to the code that descends from `work`, until `leave` is called for it. */
export function descendFrom<T>(ancestor: object, work: () => T): T {
  running.add(ancestor);
  return ancestors.run([...(ancestors.getStore() ?? []).filter((each) => running.has(each)), ancestor], work);
}

export function leave(ancestor: object): void {
  running.delete(ancestor);
  if (running.size === 0) disableStorage(ancestors);
}

function descendsFrom(ancestor: object): boolean {
  return ancestors.getStore()?.includes(ancestor) === true;
}

/** The innermost scope on `tx` from whose callback the caller descends. */
export function callerScopeOn(tx: object): Scope | undefined {
  return ancestors.getStore()?.findLast((each): each is Scope => each instanceof Scope && each.tx === originalOf(tx));
}

function refusalFor(reason: keyof typeof CAUSES, cause: unknown): Error {
  const message = `the statement was not sent, because the transaction has ended: ${CAUSES[reason]}`;
  return new ConfigError(message, cause === undefined ? undefined : { cause });
}

export class Scope {
  readonly tx: unknown;
  /** The error with which the database has rolled the transaction back. */
  rollbackError: unknown;
  /** Whether a statement may have been committed separately, although the guard tried to prevent that. */
  mayHaveCommitted = false;
  /** Undefined if the library has lost the async context of the `transaction` call. */
  readonly #call: object | undefined;
  #end: { readonly reason: keyof typeof CAUSES; readonly cause: unknown } | undefined;

  /** `call` is the ancestor that stands for the `transaction` call. */
  constructor(tx: unknown, call: object) {
    this.tx = originalOf(tx);
    this.#call = descendsFrom(call) ? call : undefined;
  }

  /** Only the first reason counts. */
  close(reason: keyof typeof CAUSES, cause?: unknown): void {
    this.#end ??= { reason, cause };
  }

  /** The error for a new statement of the callback, or undefined while the scope is open. */
  refusal(): Error | undefined {
    return this.#end && refusalFor(this.#end.reason, this.#end.cause);
  }

  assertOpen(): void {
    const refusal = this.refusal();
    if (refusal !== undefined) throw refusal;
  }

  /** For a library in which the database itself does not refuse statements after its rollback. */
  refuseAfterRollback(): void {
    if (this.rollbackError !== undefined) throw refusalFor("rolled back", this.rollbackError);
  }

  /** Whether the caller is the fence, the library or a commit hook. Those use the transaction after the callback. */
  isCalledByOwner(): boolean {
    return !descendsFrom(this) && (this.#call === undefined || descendsFrom(this.#call));
  }
}

/** Keeps a callback of one library within its scope. */
export interface Guard {
  /** What the callback receives. */
  readonly tx: unknown;
  /** Runs when the callback has settled. Waits for admitted statements that COMMIT or ROLLBACK could overtake. */
  readonly drain?: () => Promise<unknown>;
  /** Runs when the transaction has ended. */
  readonly remove?: () => void;
}
