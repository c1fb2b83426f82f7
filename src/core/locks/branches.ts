/** Serializes the reentrant requests of one scope. */
import { unlessAborted } from "../../runtime/abort.ts";

/** The branches of one scope that enter its hold again: they run one after the other, in the order in which they came. */
export class Branches {
  #last: Promise<void> = Promise.resolve();
  #count = 0;

  /** Whether a branch runs or waits. */
  get busy(): boolean {
    return this.#count > 0;
  }

  /** Resolves when it is this branch's turn, to what ends it. Rejects with the signal's reason; the turn is then skipped. */
  async turn(signal: AbortSignal | undefined): Promise<() => void> {
    signal?.throwIfAborted();
    const before = this.#last;
    const ended = Promise.withResolvers<void>();
    this.#last = ended.promise;
    this.#count++;
    const end = (): void => {
      this.#count--;
      ended.resolve();
    };
    try {
      await unlessAborted(before, signal);
      return end;
    } catch (error) {
      void before.then(end);
      throw error;
    }
  }

  /** Resolves when no branch runs or waits. */
  async idle(): Promise<void> {
    while (this.#count > 0) await this.#last;
  }
}
