/** Limits how much of a client's connection pool all lock managers together occupy. */
import type { Client } from "./driver.ts";

const shares = new WeakMap<Client, PoolShare>();

/** Holdfast uses all of its own pool, and half of the application's. */
export function shareOf(client: Client, isOwn: boolean): PoolShare {
  const poolSize = client.options.maxPoolSize || Infinity;
  const share = shares.get(client) ?? new PoolShare(isOwn ? poolSize : Math.ceil(poolSize / 2));
  shares.set(client, share);
  return share;
}

export class PoolShare {
  /** The managers that may keep a cursor open, which occupies a connection. */
  readonly subscribers: Set<object> = new Set();
  readonly #size: number;
  /** In order of arrival. */
  readonly #waiting = new Set<() => void>();
  #commands = 0;

  constructor(size: number) {
    this.#size = size;
  }

  /** Commands keep more than half of the share. */
  get hasRoomForCursor(): boolean {
    return this.subscribers.size + 1 < this.#size / 2;
  }

  get maxCommands(): number {
    return Math.max(1, this.#size - this.subscribers.size);
  }

  /** Resolves when a command may be sent. It counts against the share until `finished` aborts. */
  admit(finished: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      finished.throwIfAborted();
      finished.addEventListener("abort", () => {
        if (this.#waiting.delete(resolve)) reject(finished.reason);
        else this.#commands--;
        this.#admitWaiting();
      });
      this.#waiting.add(resolve);
      this.#admitWaiting();
    });
  }

  #admitWaiting(): void {
    for (const start of this.#waiting) {
      if (this.#commands >= this.maxCommands) return;
      this.#waiting.delete(start);
      this.#commands++;
      start();
    }
  }
}
