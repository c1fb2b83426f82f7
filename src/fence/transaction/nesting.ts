/** Tracks the fenced transaction whose callback is running. */
import { AsyncLocalStorage } from "node:async_hooks";
import { disableStorage } from "../../core/locks/holds/nesting.ts";
import { warnOnce } from "../../runtime/warning.ts";
import { originalOf } from "../guards/intercept.ts";

const scopes = new AsyncLocalStorage<{ tx: unknown; isOpen: boolean }>();
let running = 0;

export async function runInTransaction<T>(tx: unknown, callback: () => T): Promise<Awaited<T>> {
  const scope = { tx: originalOf(tx), isOpen: true };
  running++;
  try {
    return await scopes.run(scope, callback);
  } finally {
    Object.assign(scope, { tx: undefined, isOpen: false });
    if (--running === 0) disableStorage(scopes);
  }
}

/** Whether the caller runs in the callback that received `tx`. */
export function isInTransaction(tx: object): boolean {
  return scopes.getStore()?.tx === originalOf(tx);
}

export function warnIfNested(): void {
  if (scopes.getStore()?.isOpen !== true) return;
  warnOnce(
    "HOLDFAST_NESTED_TRANSACTION",
    "fencedTransaction was called inside the callback of another. The inner transaction commits even if the outer one " +
      "rolls back, and it can wait forever for a pool connection. Pass all names to one call: fencedTransaction(locks, [a, b], …).",
  );
}
