/** The callbacks of the fenced transactions under one hold. Each can outlast its transaction, and needs the lock until it ends. */
import { detached } from "../../../runtime/context.ts";
import { LockLostError } from "../../../runtime/errors.ts";

export interface FencedCallback {
  readonly running: Promise<unknown>;
  /** Aborts when a lock of the transaction has ended with a loss. */
  readonly interruption: AbortController;
  /** Also true if the transaction has failed for another reason, such as the end of its session. */
  isRolledBack(): boolean;
}

export class FencedCallbacks {
  /** Called when the last callback has ended. */
  onIdle: (() => void) | undefined;
  readonly #running = new Set<FencedCallback>();

  add(callback: FencedCallback): void {
    this.#running.add(callback);
    const settled = (): void => {
      this.#running.delete(callback);
      if (this.#running.size === 0) this.onIdle?.();
    };
    callback.running.then(settled, settled);
  }

  /** Resolves when the callbacks that are running now have ended. */
  ended(): Promise<unknown> {
    return Promise.allSettled([...this.#running].map(({ running }) => running));
  }

  /** Rolls their transactions back. */
  interrupt(loss: LockLostError): void {
    for (const { interruption } of this.#running) detached(() => interruption.abort(loss));
  }

  /** What a running callback has outlasted, if anything: the `loss` of the lock `name`, or its own transaction. */
  outlasted(name: string, loss: LockLostError | undefined): LockLostError | undefined {
    for (const callback of this.#running) {
      if (loss !== undefined) return loss;
      const { aborted, reason: cause } = callback.interruption.signal;
      if (aborted || callback.isRolledBack())
        return new LockLostError(name, "enclosing-lost", { cause }, "its transaction ended before the callback did");
    }
    return undefined;
  }
}
