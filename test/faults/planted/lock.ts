/** The interface of a naive lock, and the points at which a test can pause it. */
import type { RecordedGrant } from "../../../engine-kit/history/index.ts";

export interface PlantedLock {
  /** Resolves when the lock is granted. Naive locks resolve to undefined, because they provide no handle. */
  acquire(): Promise<RecordedGrant | undefined>;
  release(): Promise<void>;
  /** Simulates a crash of the lock's process. */
  die(): void;
  close(): Promise<void>;
}

/** Points in a lock's code at which it can be delayed, as by a pause, a slow network or the scheduler. */
export class Doors {
  readonly #closed = new Map<string, { readonly opened: Promise<void>; readonly open: () => void; here: () => void }>();

  /** Pauses the next caller that reaches `door`. Resolves when one does. */
  close(door: string): Promise<void> {
    return new Promise((here) => {
      const { promise: opened, resolve: open } = Promise.withResolvers<void>();
      this.#closed.set(door, { opened, open, here });
    });
  }

  open(door: string): void {
    this.#closed.get(door)?.open();
    this.#closed.delete(door);
  }

  async pass(door: string): Promise<void> {
    const closed = this.#closed.get(door);
    closed?.here();
    await closed?.opened;
  }
}
