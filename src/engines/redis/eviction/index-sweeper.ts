/** Works through the entries of one cleanup index that are due, page by page. */
import { type CleanupIndex, PAGE_SIZE } from "./cleanup-index.ts";

/** Runs scripts/cleanup/expire.lua. Resolves to its answer for each key, or to that key's `Error`. */
export type ExpireKeys = (keys: readonly string[]) => Promise<readonly unknown[]>;

export class IndexSweeper {
  /** The sweep in progress. It never rejects. */
  running: Promise<void> | undefined;
  readonly #index: CleanupIndex;
  readonly #expire: ExpireKeys;
  readonly #failed: (error: unknown) => void;
  #needsPage = false;

  constructor(index: CleanupIndex, expire: ExpireKeys, failed: (error: unknown) => void) {
    this.#index = index;
    this.#expire = expire;
    this.#failed = failed;
  }

  /** Sweeps in the background until no entry is due. A failure leaves the rest to the next sweep. */
  sweep(): void {
    this.#needsPage = true;
    this.running ??= this.#sweepPages();
  }

  /** Like `sweep`, and resolves after the first page. Never rejects. */
  async sweepPage(): Promise<void> {
    try {
      const { claim, keys } = await this.#index.claim();
      if (keys.length === 0) return;
      const answers = await this.#expire(keys);
      // The entry of a key that failed stays claimed, and becomes due again.
      const entries = keys.flatMap((key, n) =>
        answers[n] instanceof Error ? [] : { key, dueInMs: Number(answers[n]) },
      );
      await this.#index.schedule(entries, claim);
      if (keys.length === PAGE_SIZE && entries.length > 0) this.sweep();
    } catch (error) {
      this.#failed(error);
    }
  }

  async #sweepPages(): Promise<void> {
    while (this.#needsPage) {
      this.#needsPage = false;
      await this.sweepPage();
    }
    this.running = undefined;
  }
}
