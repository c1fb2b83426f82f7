/** Stops waiting for work that cannot be cancelled. */
import { Stop } from "./stop.ts";
import { TransientMap, TransientSet } from "./transient.ts";

/**
 * Settles like `work`, or rejects with the signal's reason as soon as it aborts. Callers resume in the order of their
 * calls.
 */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal?.reason);
    if (signal?.aborted) onAbort();
    signal?.addEventListener("abort", onAbort, { once: true });
    void work.then(resolve, reject).then(() => signal?.removeEventListener("abort", onAbort));
  });
}

/**
 * Calls `listener` when `signal` aborts, unless the returned function has been called.
 *
 * In Node.js, a removed listener stays linked to its successor. On a signal that many requests share, one in the old
 * generation would therefore keep all later requests from being collected young, unless the listener is emptied.
 */
export function whenAborted(signal: AbortSignal | Stop, listener: () => void): () => void {
  if (signal instanceof Stop) return signal.listen(listener);
  let current: (() => void) | undefined = listener;
  const forward = (): void => current?.();
  signal.addEventListener("abort", forward);
  return () => {
    current = undefined;
    signal.removeEventListener("abort", forward);
  };
}

interface Subscription {
  readonly listeners: TransientSet<() => void>;
  readonly stop: () => void;
}

/**
 * Listens to signals that many calls may share, such as that of a shutdown. Node.js searches all listeners of a signal
 * to add or remove one, so the calls share a single listener.
 */
export class SharedSignals {
  readonly #signals = new TransientMap<AbortSignal, Subscription>();

  /** Like `whenAborted`. The returned function must be called once, also after an abort. */
  whenAborted(signal: AbortSignal, listener: () => void): () => void {
    const { listeners, stop } = this.#signals.get(signal) ?? this.#listenTo(signal);
    listeners.add(listener);
    return () => {
      listeners.delete(listener);
      if (listeners.size > 0) return;
      this.#signals.delete(signal);
      stop();
    };
  }

  #listenTo(signal: AbortSignal): Subscription {
    const listeners = new TransientSet<() => void>();
    const stop = whenAborted(signal, () => {
      for (const listener of listeners) listener();
    });
    const subscription = { listeners, stop };
    this.#signals.set(signal, subscription);
    return subscription;
  }
}

/** Whether `error` is how an aborted call fails: the reason itself (fetch), or an error that wraps it (Node). */
export function isCausedBy(error: unknown, reason: unknown): boolean {
  return causeChain(error).includes(reason);
}

/** `error` and its causes. The depth is bounded, because causes can form a cycle. */
export function causeChain(error: unknown, depth = 8): unknown[] {
  const cause = (error as Partial<Error> | null | undefined)?.cause;
  return cause === undefined || depth === 0 ? [error] : [error, ...causeChain(cause, depth - 1)];
}
