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
    if (isBurst) this.#gathering ??= systemClock.after(GATHER_MS, () => void this.#sendNext());
    else void this.#sendNext();
  }

  async #sendNext(): Promise<void> {
    this.#gathering?.cancel();
    this.#gathering = undefined;
    const batch = this.#nextBatch();
    if (batch.length === 0) return;
    this.#inFlight.add(batch);
    const sent = this.#options.send(batch);
    this.#schedule();
    await sent;
    this.#inFlight.delete(batch);
    this.#schedule();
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
