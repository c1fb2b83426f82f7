/** The queue of one MySQL connection, which passes its statements through a `Watch`, one at a time. */
import { isCommitOrRollback, mysqlKindOf } from "../scope/ending.ts";
import type { Fate } from "../scope/fate.ts";
import { probeWith, Watch } from "./watch.ts";

export interface Watching {
  drain(): Promise<void>;
  stop(): void;
  /** Whether a statement that can commit is unfinished. A library may not wait for it before it rejects. */
  mayStillCommit(): boolean;
}

export class Lane {
  readonly #send: (sql: string) => Promise<unknown>;
  #current: { readonly watch: Watch; readonly hasFinished: () => boolean } | undefined;
  #tail: Promise<unknown> = Promise.resolve();
  #length = 0;
  /** The `send` of the library's own COMMIT or ROLLBACK. The callback's can be queued ahead of it. */
  #libraryEnding: object | undefined;
  /** The `send` of each unfinished statement that can commit. */
  readonly #committing = new Set<object>();
  /** A guard can watch a fate again, possibly before the earlier watch has left. */
  readonly #latestLeave = new WeakMap<Fate, () => void>();

  constructor(send: (sql: string) => Promise<unknown>) {
    this.#send = send;
  }

  /** Whether a statement can go directly to the driver. */
  get isBypassed(): boolean {
    return this.#current === undefined && this.#length === 0;
  }

  /** `hasFinished` tells whether the library has begun to commit or roll back. */
  watch(fate: Fate, hasFinished: () => boolean): Watching {
    const current = (this.#current ??= { watch: new Watch(probeWith(this.#send)), hasFinished });
    current.watch.add(fate);
    const leave = (): void => {
      if (this.#latestLeave.get(fate) !== leave) return;
      current.watch.fates.delete(fate);
      if (current.watch.fates.size === 0 && this.#current === current) this.#current = undefined;
    };
    this.#latestLeave.set(fate, leave);
    let committing = this.#committing;
    return {
      drain: async () => void (await this.#tail),
      stop: () => {
        // Later statements can belong to the connection's next user.
        committing = new Set(committing);
        // The statements that are already queued remain watched.
        if (this.#length === 0) leave();
        else void this.#tail.then(leave);
      },
      mayStillCommit: () => [...committing].some((send) => this.#committing.has(send)),
    };
  }

  /** `settle` reports an error before the next statement begins. */
  enqueue<T>(sql: string, send: () => Promise<T>, settle?: (error: unknown) => void): Promise<T> {
    if (isCommitOrRollback(sql)) void this.#noteEnding(send);
    if (mysqlKindOf(sql) === "opaque") this.#committing.add(send);
    const result = this.#tail.then(() => this.#run(sql, send)).finally(() => this.#committing.delete(send));
    this.#length++;
    this.#tail = result.catch((error: unknown) => settle?.(error)).finally(() => this.#length--);
    return result;
  }

  /** Must settle before the statement's turn. */
  async #noteEnding(send: object): Promise<void> {
    const current = this.#current;
    // A library may mark its transaction as finished just after it has sent the statement.
    await Promise.resolve();
    if (current?.hasFinished() === true) this.#libraryEnding = send;
  }

  #run<T>(sql: string, send: () => Promise<T>): Promise<T> {
    const current = this.#current;
    if (current === undefined) return send();
    if (send !== this.#libraryEnding) return current.watch.run(sql, send);
    // The library returns the connection to the pool, although the callback is still running.
    this.#current = undefined;
    return send();
  }
}

/** An exception of the application's callback remains uncaught, as in the driver, and does not stop the lane. */
export function callOutside(callback: () => unknown): void {
  queueMicrotask(callback);
}
