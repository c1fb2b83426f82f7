/** The result of a callback that has run under a lock. */
import { isCausedBy } from "../../../runtime/abort.ts";
import type { LockLostError } from "../../../runtime/errors.ts";
import type { Hold } from "./hold.ts";

type Outcome<T> = { readonly value: T } | { readonly error: unknown };

/** Settles like `callback`, unless `hold` was lost before that ended. The callback's error is then the loss's cause. */
export function unlessLost<T>(hold: Hold, callback: Promise<T>): Promise<T> {
  // Not async, because every holder would keep another suspended call.
  return callback.then(
    (value) => conclude(hold, { value }),
    (error: unknown) => conclude<T>(hold, { error }),
  );
}

function conclude<T>(hold: Hold, outcome: Outcome<T>): T | Promise<T> {
  if (hold.loss === undefined && hold.isHeld()) return resultOf(outcome, undefined);
  return hold.lossAtEnd().then((loss) => resultOf(outcome, loss));
}

function resultOf<T>(outcome: Outcome<T>, loss: LockLostError | undefined): T {
  if (loss !== undefined) {
    if ("error" in outcome && !isCausedBy(outcome.error, loss)) loss.cause = outcome.error;
    throw loss;
  }
  if ("error" in outcome) throw outcome.error;
  return outcome.value;
}
