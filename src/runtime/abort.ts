/** Stops waiting for work that cannot be cancelled. */

/** Settles like `work`, or rejects with the signal's reason as soon as it aborts. Callers resume in the order of their calls. */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal?.reason);
    if (signal?.aborted) onAbort();
    signal?.addEventListener("abort", onAbort, { once: true });
    void work.then(resolve, reject).then(() => signal?.removeEventListener("abort", onAbort));
  });
}
