/** Lets functions that take a lock manager reach its internals, because the `LockManager` interface gains no required members. */
import type { Requests } from "./requests.ts";

/** Has no entry for a wrapper or a mock. */
export const internals: WeakMap<object, Requests> = new WeakMap();
