/** A stream or cursor occupies its connection until it is read to the end, so the COMMIT or ROLLBACK would wait forever. */
import type { EventEmitter } from "node:events";
import type { Readable } from "node:stream";
import { hasMethods, intercept } from "./intercept.ts";

/** A query of mysql2 or mysql. */
interface Command extends EventEmitter {
  readonly _connection?: { resume(): void };
}

/** Some drivers use the package readable-stream. */
function isReadable(value: unknown): value is Readable {
  return hasMethods(value, ["pipe", "destroy"]);
}

export class Streams {
  /** How to end each stream. */
  readonly #endings = new Map<object, (error?: Error) => unknown>();

  /** Takes note of `result` if it is a stream, a cursor of pg, a generator, or a query that can become a stream. */
  add<T>(result: T, command?: Command): T {
    if (isReadable(result)) {
      result.once("close", () => this.#endings.delete(result));
      this.#endings.set(result, (error) => {
        result.on("error", () => {}).destroy(error);
        // Older drivers stay paused.
        command?.removeAllListeners("result")["_connection"]?.resume();
      });
    } else if (hasMethods(result, ["stream", "emit"])) {
      intercept(result as object, "stream", (open) => this.add(open(), result as Command));
    } else if (hasMethods(result, ["submit", "close"])) {
      this.#endings.set(result as object, () => (result as { close(done: () => void): void }).close(() => {}));
    } else if (hasMethods(result, ["next", "return"])) {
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

  /** Ends the streams whose reader has left, as at a `break` from the iterator of Drizzle. */
  endAbandoned(): void {
    for (const [stream, end] of this.#endings) {
      if (!isReadable(stream) || !stream.readableDidRead) continue;
      if (stream.listenerCount("data") + stream.listenerCount("readable") === 0) end();
    }
  }
}
