/** The injection token of the application's `LockManager`. */
export const LOCKS: unique symbol = Symbol("holdfast locks");
