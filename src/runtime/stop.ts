/** A cheap substitute for an `AbortController` on the path of every request. */

/**
 * Ends one wait. An `AbortSignal` with a listener costs as much as the rest of a request, so a `Stop` has one listener
 * of its own, and creates a signal only for code that needs one.
 */
export class Stop {
  #aborted = false;
  #reason: unknown;
  #listener: (() => void) | undefined;
  #controller: AbortController | undefined;

  get reason(): unknown {
    return this.#reason;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#aborted) this.#controller.abort(this.#reason);
    return this.#controller.signal;
  }

  /** Only the first call has an effect. */
  abort(reason: unknown): void {
    if (this.#aborted) return;
    this.#aborted = true;
    this.#reason = reason;
    this.#listener?.();
    this.#controller?.abort(reason);
  }

  throwIfAborted(): void {
    if (this.#aborted) throw this.#reason;
  }

  /** Sets the only listener, and returns the function that removes it. Call that before setting another. */
  listen(listener: () => void): () => void {
    this.#listener = listener;
    return () => (this.#listener = undefined);
  }
}

export function asSignal(signal: AbortSignal | Stop | undefined): AbortSignal | undefined {
  return signal instanceof Stop ? signal.signal : signal;
}

/**
 * The methods that accept a `Stop` in place of a signal. A wrapper, an override and the same method in another copy of
 * this package are different functions, and therefore receive a real signal.
 */
export const takesStop: WeakSet<object> = new WeakSet();
