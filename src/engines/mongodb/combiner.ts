/**
 * Limits the commands in flight, and combines the calls that would exceed the limit. Unlike `Batcher`, it sends a call
 * alone whenever it can, because a combined command can cost a second round trip.
 */
import { systemClock, type Timer } from "../../runtime/clock.ts";

/** Bounds how long one command keeps the server busy. */
const MAX_ITEMS = 256;
/** While a batch is in flight, calls gather this long. Otherwise a burst would break up into many tiny commands. */
const GATHER_MS = 25;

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
  readonly #inFlight = new Set<readonly Item[]>();
  #gathering: Timer | undefined;

  constructor(options: CombinerOptions<Item>) {
    this.#options = options;
  }

  add(item: Item): void {
    this.#waiting.add(item);
    this.#schedule();
  }

  /** Has no effect if the item has been sent. */
  remove(item: Item): void {
    this.#waiting.delete(item);
  }

  #schedule(): void {
    if (this.#waiting.size === 0 || this.#inFlight.size >= this.#options.maxInFlight()) return;
    const isBurst = [...this.#inFlight].some((batch) => batch.length > 1);
    if (isBurst) this.#gathering ??= systemClock.after(GATHER_MS, () => this.#sendNext());
    else this.#sendNext();
  }

  #sendNext(): void {
    this.#gathering?.cancel();
    this.#gathering = undefined;
    if (this.#waiting.size === 0) return;
    // If a few gathered calls were combined, their batch would make the next ones gather, long after the burst.
    const haveRoom = this.#inFlight.size + this.#waiting.size <= this.#options.maxInFlight();
    const batches = haveRoom ? Array.from(this.#waiting, (item) => [item]) : [this.#nextBatch()];
    for (const batch of batches) void this.#send(batch);
    this.#schedule();
  }

  async #send(batch: readonly Item[]): Promise<void> {
    for (const item of batch) this.#waiting.delete(item);
    this.#inFlight.add(batch);
    await this.#options.send(batch);
    this.#inFlight.delete(batch);
    this.#schedule();
  }

  #nextBatch(): Item[] {
    const batch: Item[] = [];
    let bytes = 0;
    for (const item of this.#waiting) {
      batch.push(item);
      bytes += this.#options.bytesOf(item);
      if (batch.length === MAX_ITEMS || bytes >= this.#options.maxBytes) break;
    }
    return batch;
  }
}
