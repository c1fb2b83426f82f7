/** Keeps a record within the store's size limit, with room for its holders to renew and to be replaced. */
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { type Entry, grownBytes } from "./format.ts";

/** Shares of `maxBytes`. A steal or takeover still fits into a record that refuses other requests. */
const REQUESTS_SHARE = 0.8;
const REPLACEMENTS_SHARE = 0.85;
const ENDINGS_SHARE = 0.1;
const ENDING_BYTES = 140;

/** Belongs to one draft. Measuring the whole record for each request of a burst would block the event loop. */
export class Capacity {
  readonly maxEndings: number;
  readonly #maxBytes: number;
  /** An upper bound of the record's size. */
  #bytes = Infinity;
  /** The smallest request that did not fit. */
  #refusedBytes = Infinity;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.maxEndings = Math.floor((ENDINGS_SHARE * maxBytes) / ENDING_BYTES);
  }

  /** Throws `EngineUnavailableError` unless `added` fits into `entries` without those that it replaces. */
  admit(name: string, entries: readonly Entry[], added: Entry, replaced: readonly Entry[] = []): void {
    const roomBytes = this.#maxBytes * (replaced.length > 0 ? REPLACEMENTS_SHARE : REQUESTS_SHARE);
    const addedBytes = grownBytes([added]);
    const mayFit = addedBytes < this.#refusedBytes || replaced.length > 0;
    let bytes = this.#bytes + addedBytes;
    if (bytes > roomBytes && mayFit) bytes = grownBytes([...entries.filter((each) => !replaced.includes(each)), added]);
    if (bytes > roomBytes) {
      this.#refusedBytes = Math.min(this.#refusedBytes, addedBytes);
      throw new EngineUnavailableError(
        `the queue of lock ${JSON.stringify(name)} is full: it has ${entries.length} requests, and the store limits ` +
          `its record to ${this.#maxBytes} bytes. Reduce the number of waiters or the size of their values.`,
      );
    }
    this.#bytes = bytes;
  }
}
