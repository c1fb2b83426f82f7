/** Fences compare tokens by epoch first, then by value. */
import { ConfigError } from "../../runtime/errors.ts";
import { MAX_NAME_BYTES, nameProblem } from "../../core/contract/name.ts";
import type { LockMode } from "../../core/contract/queue.ts";

/**
 * A `HeldLock` or its token. A shared lock is rejected with `ConfigError`, because the latest shared holder would lock
 * out the others.
 */
export type Fencing =
  | bigint
  | { readonly token: bigint; readonly mode?: LockMode | undefined; readonly epoch?: number | undefined };

export interface FenceOptions {
  /**
   * Any token of a higher epoch is newer than every token of a lower one. Increase it on all hosts when tokens restart,
   * such as after a move to another engine. Default: 0; at most 2,147,483,647.
   */
  epoch?: number | undefined;
}

export interface Mark {
  readonly epoch: number;
  readonly token: bigint;
}

/** Older than every token. */
export const NO_MARK: Mark = { epoch: 0, token: 0n };

const MAX_EPOCH = 2 ** 31 - 1;
const MAX_TOKEN = 2n ** 63n - 1n;

export function checkEpoch(epoch: number): number {
  if (Number.isInteger(epoch) && epoch >= 0 && epoch <= MAX_EPOCH) return epoch;
  throw new ConfigError(`epoch must be an integer from 0 to ${MAX_EPOCH}; received ${String(epoch)}`);
}

/** Throws `TypeError` or `ConfigError`. */
export function markOf(fencing: Fencing, defaultEpoch: number): Mark {
  const {
    token,
    mode,
    epoch = defaultEpoch,
  } = typeof fencing === "object" && fencing !== null ? fencing : { token: fencing };
  if (typeof token !== "bigint") throw new TypeError("a fence requires a held lock or its token (a bigint)");
  if (token < 0n || token > MAX_TOKEN)
    throw new ConfigError(`a fencing token must be between 0 and ${MAX_TOKEN}; received ${token}`);
  if (mode === "shared") throw new ConfigError("a fence requires an exclusive lock; this lock is shared");
  return { epoch: checkEpoch(epoch), token };
}

export function checkResource(resource: string): void {
  if (typeof resource === "string" && nameProblem(resource) === undefined) return;
  throw new ConfigError(`a resource name must be 1 to ${MAX_NAME_BYTES} bytes of well-formed Unicode`);
}

/** Whether `mark` is older than `seen`. */
export function isStale(mark: Mark, seen: Mark): boolean {
  return mark.epoch === seen.epoch ? mark.token < seen.token : mark.epoch < seen.epoch;
}

export function isSame(mark: Mark, seen: Mark | undefined): boolean {
  return seen?.epoch === mark.epoch && seen.token === mark.token;
}
