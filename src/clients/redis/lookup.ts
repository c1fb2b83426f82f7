/** Reads the topology from the first reachable one of several Cluster nodes. */
import { withTimeout } from "../../runtime/timeouts.ts";
import type { Connection, SourceSettings } from "./connection.ts";
import { RedisOutcomeUnknownError, translate } from "./errors.ts";

/** A frozen server accepts the connection and never replies. This many get their turn within one connect timeout. */
export const SERVERS_PER_LOOKUP = 4;
const MAX_SERVERS = 128;

export class Lookup {
  readonly #seeds: readonly string[];
  readonly #open: (address: string) => Connection;
  readonly #settings: SourceSettings;
  readonly #connections = new Set<Connection>();
  #addresses: readonly string[];
  #closed = false;

  constructor(seeds: readonly string[], open: (address: string) => Connection, settings: SourceSettings) {
    this.#seeds = seeds;
    this.#addresses = seeds;
    this.#open = open;
    this.#settings = settings;
  }

  /** `read` returns the result and the other servers that it has learned of, which later lookups also try. */
  async ask<T>(read: (connection: Connection, address: string) => Promise<{ result: T; peers: string[] }>): Promise<T> {
    const { clock, connectTimeoutMs } = this.#settings;
    const timeoutMs = Math.ceil(connectTimeoutMs / Math.min(this.#addresses.length, SERVERS_PER_LOOKUP));
    let failure: Error = new RedisOutcomeUnknownError("the connection is closed");
    for (const address of this.#addresses) {
      if (this.#closed) break;
      const connection = this.#open(address);
      this.#connections.add(connection);
      try {
        const reading = connection.ready().then(() => read(connection, address));
        const { result, peers } = await withTimeout(
          clock,
          timeoutMs,
          reading,
          () => new Error(`no reply from ${address} within ${timeoutMs} ms`),
        );
        this.#addresses = [...new Set([address, ...this.#seeds, ...peers])].slice(0, MAX_SERVERS);
        return result;
      } catch (error) {
        // A refusal says more than an unreachable server does.
        if (translate(failure, []) instanceof RedisOutcomeUnknownError) failure = error as Error;
      } finally {
        this.#connections.delete(connection);
        connection.close();
      }
    }
    throw failure;
  }

  close(): void {
    this.#closed = true;
    for (const connection of this.#connections) connection.close();
  }
}
