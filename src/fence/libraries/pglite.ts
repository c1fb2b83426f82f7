/** PGlite, which has no adapter. The callback receives a view that ends with its scope. */
import type { Library } from "../transaction/library.ts";
import { intercepted, viewOf } from "../transaction/scope/intercept.ts";
import { rejectStatement, whileOpen } from "../transaction/scope/refusals.ts";
import type { TransactionScope } from "../transaction/scope/scope.ts";

export const pglite: Library = {
  guard(tx, scope) {
    const isPglite = "exec" in tx && "listen" in tx && "closed" in tx;
    return isPglite ? { tx: pgliteView(tx, scope), hasServer: true } : undefined;
  },
};

function pgliteView(tx: object, scope: TransactionScope): object {
  const guard = whileOpen(scope, rejectStatement);
  return viewOf(tx, {
    ...intercepted(tx, ["query", "exec"], guard),
    ...intercepted(tx, ["sql"], (proceed, [strings]) => guard(proceed, [(strings as string[]).join(" ? ")])),
    ...intercepted(tx, ["rollback"], (proceed) => guard(proceed, ["ROLLBACK"])),
  });
}
