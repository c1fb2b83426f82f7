/**
 * A wrapper can rename a lock. 0.4.0 fences it under the caller's name, the legacy key, and this release under its real
 * name. internals/design/fence.md explains how the two exclude each other.
 */
import { createHash } from "node:crypto";
import { StaleTokenError } from "../../runtime/errors.ts";
import { warnOnce } from "../../runtime/warning.ts";
import { isSame, isStale, type Mark, NO_MARK } from "../mark.ts";
import type { FenceRow } from "./row.ts";

/**
 * Locks the row of `key` and raises its mark, so that 0.4.0 rejects older tokens. Throws `StaleTokenError` if 0.4.0 or
 * `fence.enter` has entered it with a newer token. Resolves to false if it holds a newer token, presumably of another
 * lock.
 */
export async function passLegacyKey(open: (resource: string) => FenceRow, key: string, mark: Mark): Promise<boolean> {
  const id = createHash("sha256").update(key).digest("hex");
  const [shared, raised, entered] = [open(key), open(`holdfast:raised:${id}`), open(`holdfast:entered:${id}`)];
  const current = await shared.lockAndRead(mark);
  // A mark that this function has not written belongs to a holder that knows only this row.
  const isForeign = !isSame(current, await raised.raise(NO_MARK));
  const foreign = await entered.raise(isForeign ? current : NO_MARK);
  if (isForeign) {
    warnOnce(
      "HOLDFAST_RENAMED_LOCK",
      "a wrapper renames the lock of a fenced transaction, and the fence has a mark under the name before renaming. " +
        "Pass the real name to fence.enter and lockForTransaction, and set legacyKeys: false when no host runs 0.4.0.",
    );
  }
  if (isStale(mark, foreign)) throw new StaleTokenError(key, mark.token, foreign.token);
  return isSame(mark, await raised.raise(await shared.raise(mark)));
}
