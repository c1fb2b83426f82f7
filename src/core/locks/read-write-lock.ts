/**
 * Many readers or one writer, in the order in which they came: readers that come behind a waiting writer wait behind it,
 * so writers do not starve.
 */
import { type NamedLock, type RecipeOptions, RecipeLock } from "./named-lock.ts";
import type { Requests } from "./requests.ts";

export interface ReadWriteLock {
  /** Shared with other readers. */
  readonly read: NamedLock;
  /**
   * Exclusive. Inside a `read.request` callback of the same name it would deadlock, so it rejects with
   * `NotSupportedError`.
   */
  readonly write: NamedLock;
}

/** Errors: `NotSupportedError` where the engine supports exclusive locks only (`traits.shared`). */
export function readWriteLock(requests: Requests, name: string, defaults: RecipeOptions): ReadWriteLock {
  return {
    read: new RecipeLock(requests, name, { mode: "shared", limit: Infinity }, defaults),
    write: new RecipeLock(requests, name, { mode: "exclusive", limit: 1, notInsideShared: true }, defaults),
  };
}
