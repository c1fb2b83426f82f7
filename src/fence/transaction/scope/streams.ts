/** A stream or cursor occupies its connection until it is read to the end, so the COMMIT or ROLLBACK would wait forever. */
import type { Readable } from "node:stream";
import { hasMethods } from "./intercept.ts";

export interface StreamTracker {
  /** If `result` is a library's own kind of stream, adds it to `streams` and returns true. */
  trackStream(result: unknown, streams: Streams): boolean;
}

/** Some drivers use the package readable-stream. */
function isReadable(value: unknown): value is Readable {
  return hasMethods(value, ["pipe", "destroy"]);
}

export class Streams {
  /** How to end each stream. */
  readonly #endings = new Map<object, (error?: Error) => unknown>();
  readonly #tracker: StreamTracker;

  constructor(tracker: StreamTracker) {
    this.#tracker = tracker;
  }

  /** Takes note of `result` if it is a stream of Node.js or of a library, or a generator. */
  add<T>(result: T, afterDestroy?: () => void): T {
    if (isReadable(result)) {
      result.once("close", () => this.#endings.delete(result));
      this.#endings.set(result, (error) => {
        result.on("error", () => {}).destroy(error);
        afterDestroy?.();
      });
    } else if (!this.#tracker.trackStream(result, this) && hasMethods(result, ["next", "return"])) {
      this.#endings.set(result as object, () => (result as AsyncGenerator).return(undefined).catch(() => {}));
    }
    return result;
  }

  /** For a stream that `add` does not recognize. */
  addEnding(stream: object, end: (error?: Error) => void): void {
    this.#endings.set(stream, end);
  }

  endAll(error: Error | undefined): void {
    for (const end of this.#endings.values()) end(error);
    this.#endings.clear();
  }

  /** Ends the streams whose reader has left, as at a `break` from an ORM's iterator. */
  endAbandoned(): void {
    for (const [stream, end] of this.#endings) {
      if (!isReadable(stream) || !stream.readableDidRead) continue;
      if (stream.listenerCount("data") + stream.listenerCount("readable") === 0) end();
    }
  }
}
