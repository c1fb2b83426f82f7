/** A fence for data in this process. */
import { StaleTokenError } from "../runtime/errors.ts";
import { checkKnown } from "../config/known-options.ts";
import { checkEpoch, type FenceOptions, type Fencing, isStale, type Mark, markOf } from "./mark/mark.ts";

export interface MemoryFenceOptions extends FenceOptions {
  /** The resource name in error messages. Default: "memory". */
  name?: string | undefined;
}

export interface MemoryFence {
  /** Call it before the first read. Lower tokens are rejected afterwards. Throws `StaleTokenError`. */
  enter(fencing: Fencing): void;
  /**
   * Checks the token, runs `change` and returns its result. Throws `StaleTokenError` without running it. If `change`
   * returns a promise, it has already started, and this throws `TypeError`.
   */
  write<T>(fencing: Fencing, change: () => T): T;
}

class WatermarkFence implements MemoryFence {
  readonly #name: string;
  readonly #epoch: number;
  #seen: Mark | undefined;

  constructor({ name = "memory", epoch = 0 }: MemoryFenceOptions) {
    this.#name = name;
    this.#epoch = checkEpoch(epoch);
  }

  enter(fencing: Fencing): void {
    const mark = markOf(fencing, this.#epoch);
    if (this.#seen !== undefined && isStale(mark, this.#seen)) {
      throw new StaleTokenError(this.#name, mark.token, this.#seen.token);
    }
    this.#seen = mark;
  }

  write<T>(fencing: Fencing, change: () => T): T {
    this.enter(fencing);
    const result = change();
    if (typeof (result as { then?: unknown } | null | undefined)?.then === "function") {
      throw new TypeError("a fenced change in memory must be synchronous: after an await others may have entered");
    }
    return result;
  }
}

/**
 * Creates a fence for one resource in the memory of this process.
 * @example
 * import { memoryFence } from "holdfast/fence";
 *
 * const fence = memoryFence();
 * let balance = 100;
 * await locks.request("balance", (lock) => fence.write(lock, () => (balance -= 5)));
 */
export function memoryFence(options: MemoryFenceOptions = {}): MemoryFence {
  checkKnown(options, ["name", "epoch"]);
  return new WatermarkFence(options);
}
