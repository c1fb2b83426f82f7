/**
 * Limits the commands in flight, and combines the calls that would exceed the limit. Unlike `Batcher`, it sends a call
 * alone whenever it can, because a combined command can cost a second round trip.
 */

/** Bounds how long one command keeps the server busy. */
const MAX_ITEMS = 256;

export interface CombinerOptions<Item> {
  readonly maxInFlight: () => number;
  /** A batch ends with the item that reaches this size. */
  readonly maxBytes: number;
  readonly bytesOf: (item: Item) => number;
  /** Reports to the items' callers, and never rejects. */
  readonly send: (items: readonly Item[]) => Promise<void>;
}

export class Combiner<Item> {
  readonly #options: CombinerOptions<Item>;
  /** In order of arrival. */
  readonly #waiting = new Set<Item>();
  #inFlight = 0;

  constructor(options: CombinerOptions<Item>) {
    this.#options = options;
  }

  add(item: Item): void {
    this.#waiting.add(item);
    if (this.#inFlight < this.#options.maxInFlight()) void this.#drain();
  }

  /** Has no effect if the item has been sent. */
  remove(item: Item): void {
    this.#waiting.delete(item);
  }

  async #drain(): Promise<void> {
    this.#inFlight++;
    while (this.#waiting.size > 0) await this.#options.send(this.#nextBatch());
    this.#inFlight--;
  }

  #nextBatch(): Item[] {
    const batch: Item[] = [];
    let bytes = 0;
    for (const item of this.#waiting) {
      this.#waiting.delete(item);
      batch.push(item);
      bytes += this.#options.bytesOf(item);
      if (batch.length === MAX_ITEMS || bytes >= this.#options.maxBytes) break;
    }
    return batch;
  }
}
