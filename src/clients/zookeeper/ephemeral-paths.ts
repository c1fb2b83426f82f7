/**
 * Limits the total size of a session's ephemeral paths. When a session ends, the servers write all of them into one
 * transaction. They cannot read back a transaction over 1 to 2 MB, so the ensemble could never restart
 * (ZOOKEEPER-4306).
 */
import { ZooKeeperError } from "./errors.ts";

/** The length prefix of a string, and the ten digits of a sequential node. */
const EXTRA_BYTES = 4 + 10;
/** The paths are counted again after this share of the limit has been added. */
const RECOUNT_FRACTION = 1 / 8;

export class EphemeralPaths {
  #limitBytes: number;
  readonly #list: () => Promise<readonly string[]>;
  /** An upper bound: the last count plus everything created since. */
  #bytes = 0;
  /** Created since the last count was requested. */
  #newBytes = 0;
  #counting = false;

  /** `list` fetches the session's ephemeral paths from the server. */
  constructor(limitBytes: number, list: () => Promise<readonly string[]>) {
    this.#limitBytes = limitBytes;
    this.#list = list;
  }

  get leftBytes(): number {
    return this.#limitBytes - this.#bytes;
  }

  /** Called before a node is created. Throws "SESSION_FULL" if its path would exceed the limit. */
  add(path: string): void {
    const bytes = Buffer.byteLength(path) + EXTRA_BYTES;
    const full = this.#bytes + bytes > this.#limitBytes;
    const many = this.#bytes > this.#limitBytes / 2 && this.#newBytes > this.#limitBytes * RECOUNT_FRACTION;
    if (full || many) void this.count();
    if (full) {
      throw new ZooKeeperError(
        "SESSION_FULL",
        `the ephemeral paths of a session must total at most ${this.#limitBytes} bytes, and ${this.#bytes} are in use. ` +
          "More would corrupt the servers' transaction log (ZOOKEEPER-4306). Use another session.",
      );
    }
    this.#bytes += bytes;
    this.#newBytes += bytes;
  }

  /** Updates the total from the server. Never rejects. */
  async count(): Promise<void> {
    if (this.#counting) return;
    this.#counting = true;
    this.#newBytes = 0;
    try {
      const listed = (await this.#list()).reduce((sum, path) => sum + Buffer.byteLength(path) + EXTRA_BYTES, 0);
      this.#bytes = listed + this.#newBytes;
    } catch (error) {
      // Servers before 3.6 cannot list them, and write no such transaction.
      if (error instanceof ZooKeeperError && error.code === "UNIMPLEMENTED") this.#limitBytes = Infinity;
    } finally {
      this.#counting = false;
    }
  }
}
