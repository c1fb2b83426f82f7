/** Distinguishes a caller that awaits a promise from one that only attaches handlers to it. */

/** Settles like `promise`. Calls `onAwait` when the result, or a promise chained to it, is awaited or adopted by another. */
export function whenAwaited<T>(promise: Promise<T>, onAwait: () => void): Promise<T> {
  // `await` calls `then` only for a subclass, and passes built-in functions.
  class Watched<Value> extends Promise<Value> {
    // oxlint-disable-next-line unicorn/no-thenable -- it is a promise
    override then<Result = Value, Fallback = never>(
      onValue?: ((value: Value) => Result | PromiseLike<Result>) | null,
      onError?: ((error: unknown) => Fallback | PromiseLike<Fallback>) | null,
    ): Promise<Result | Fallback> {
      if (onValue?.name === "" && Function.prototype.toString.call(onValue).includes("[native code]")) onAwait();
      return super.then(onValue, onError);
    }

    /** The inherited method would pass built-in functions too. */
    override finally(run?: (() => void) | null): Promise<Value> {
      return this.then(
        (value) => Promise.resolve(run?.()).then(() => value),
        (error) => Promise.resolve(run?.()).then(() => Promise.reject(error)),
      );
    }
  }
  return new Watched<T>((resolve) => resolve(promise));
}
