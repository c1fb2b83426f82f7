/**
 * Keeps the ephemeral nodes of a session few enough for the servers. When a session ends, they write the paths of all its ephemeral
 * nodes into one transaction, and no server can read a transaction of more than 1 to 2 MB again: the whole ensemble never
 * starts any more (ZOOKEEPER-4306).
 */
import { ZooKeeperError } from "./errors.ts";

/** A string is sent with its length in front, and a sequential node's name gets ten digits more. */
const EXTRA_BYTES = 4 + 10;
/** The server is asked again after so much more has been created, as a share of the limit. */
const COUNT_AGAIN_SHARE = 1 / 8;

export class EphemeralPaths {
  #limitBytes: number;
  readonly #list: () => Promise<readonly string[]>;
  /** Created since the server was last asked, and what it listed then: never less than there is. */
  #bytes = 0;
  /** Created since the last question was sent. */
  #newBytes = 0;
  #counting = false;

  /** `list`: asks the server for the session's ephemeral nodes. */
  constructor(limitBytes: number, list: () => Promise<readonly string[]>) {
    this.#limitBytes = limitBytes;
    this.#list = list;
  }

  /** How many bytes more there may be. */
  get leftBytes(): number {
    return this.#limitBytes - this.#bytes;
  }

  /** Called before a node is created. Throws "SESSION_FULL" when its path is too much. */
  add(path: string): void {
    const bytes = Buffer.byteLength(path) + EXTRA_BYTES;
    const full = this.#bytes + bytes > this.#limitBytes;
    const many = this.#bytes > this.#limitBytes / 2 && this.#newBytes > this.#limitBytes * COUNT_AGAIN_SHARE;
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

  /** Asks the server how many there are. Never rejects. */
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
