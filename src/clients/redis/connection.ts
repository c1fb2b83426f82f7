/** The interface of a connection. `builtin.ts`, `ioredis.ts` and `node-redis.ts` implement it. */
import type { ConnectionOptions } from "node:tls";
import type { HostPort } from "../../config/url.ts";
import { type Clock, sleep } from "../../runtime/clock.ts";
import { isUnavailableCommand, replyCode } from "./errors.ts";

export type Command = readonly [string, ...string[]];

export type Library = "builtin" | "ioredis" | "redis";

export type Delayed = (reason: Error) => void;

/** One socket that Holdfast owns. */
export interface Connection {
  /** Resolves when the server accepts commands. Until then, `delayed` receives each reply that says why it does not. */
  ready(delayed?: Delayed): Promise<void>;
  /** Rejects with the driver's error. */
  send(command: Command): Promise<unknown>;
  /** Resolves when the server has confirmed the subscription. Afterwards `send` accepts only PING. */
  subscribe(channel: string, onMessage: (message: string) => void): Promise<void>;
  /** Resolves when the server has confirmed that, after the channel's last message. */
  unsubscribe(channel: string): Promise<void>;
  /** Sets whether the socket keeps the process alive. Initially it does not. */
  keepAlive(on: boolean): void;
  /** The listener is called at most once, when the connection has ended. */
  onEnd(listener: (error: Error) => void): void;
  close(): void;
}

/**
 * Creates connections to one deployment. An address is the `host:port` of a master in a Cluster, and empty otherwise.
 */
export interface Source {
  readonly library: Library;
  readonly cluster: boolean;
  /** The driver's `keyPrefix` option. */
  readonly keyPrefix: string;
  /** Whether the address may lead to a proxy instead of a server; see proxy.ts. Default: false. */
  readonly mayBeProxy?: boolean;
  /** The addresses in the URL if it enables TLS, for error messages. */
  readonly tlsAddresses?: string | undefined;
  /** Resolves when the settings of the application's client are complete. */
  prepare?(): Promise<void>;
  /** The number of the selected database, once a connection has been ready. Default: 0. */
  database?(): number;
  /** The key as a command must contain it: with the prefix, unless the driver adds that. */
  written(key: string): string;
  /**
   * A new connection to a master; in a Cluster, to any if `address` is omitted. `atOnce` turns write coalescing off, for
   * a caller that batches its own commands.
   */
  open(address?: string, atOnce?: boolean): Connection;
  /**
   * A new connection to any server that the deployment lists. Undefined if the settings are those of a Unix socket or a
   * custom connector, whose login must not be sent over the network.
   */
  openMember?(address: string): Connection | undefined;
  /** Reads the slots of a Cluster. */
  discover?(): Promise<void>;
  /** Rejects if a new connection does not lead to a node of the Cluster. */
  verify?(connection: Connection): Promise<void>;
  /** Whether the node of a subscriber is no longer a master of the Cluster, so that messages may stop reaching it. */
  hasLeft?(connection: Connection): boolean;
  /** Why connections are being held back, for the message of a timeout. */
  whyDelayed?(): string | undefined;
  /** Only in a Sentinel group. */
  sentinels?(): SentinelAccess;
  /** The last known address for `key`, which is given without the prefix. */
  masterOf(key: string): string;
  /** The ID of the Cluster node that was last known as a master at `address`. */
  nodeIdOf?(address: string): string | undefined;
  /** Empty outside a Cluster. */
  masters(): readonly string[];
  close(): Promise<void>;
}

export interface SentinelAccess {
  readonly masterName: string;
  /** The configured Sentinels, which list the others. */
  readonly seeds: readonly string[];
  readonly openSentinel: (address: string) => Connection;
}

export interface SourceSettings {
  readonly clock: Clock;
  readonly connectTimeoutMs: number;
}

export interface ClientSettings extends SourceSettings {
  /** The start of the keys that the account may write, without the driver's prefix. */
  readonly prefix: string;
}

/** One server and how to log in to it. */
export interface Target {
  readonly socket: (HostPort & { readonly family: number }) | { readonly path: string };
  readonly tls: ConnectionOptions | undefined;
  readonly username: string | undefined;
  readonly password: string | undefined;
  readonly database: number;
  readonly connectionName: string | undefined;
}

export type Dial = (target: Target, atOnce?: boolean) => Connection;

const READY_POLL_MS = 25;

/** Makes `connection` the socket of a `DeferredConnection` in place of the previous one, and waits until it is ready. */
export type Adopt = (connection: Connection) => Promise<Connection>;

/** A connection whose database must be looked up first. */
export class DeferredConnection implements Connection {
  readonly #find: (adopt: Adopt) => Promise<unknown>;
  #found: Connection | undefined;
  #closed = false;

  constructor(find: (adopt: Adopt) => Promise<unknown>) {
    this.#find = find;
  }

  async ready(delayed?: Delayed): Promise<void> {
    await this.#find(async (connection) => {
      if (this.#closed) throw new Error("the connection was closed");
      this.#found?.close();
      this.#found = connection;
      await connection.ready(delayed);
      return connection;
    });
  }

  send(command: Command): Promise<unknown> {
    return this.#connection.send(command);
  }

  subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    return this.#connection.subscribe(channel, onMessage);
  }

  unsubscribe(channel: string): Promise<void> {
    return this.#connection.unsubscribe(channel);
  }

  keepAlive(on: boolean): void {
    this.#found?.keepAlive(on);
  }

  onEnd(listener: (error: Error) => void): void {
    this.#connection.onEnd(listener);
  }

  close(): void {
    this.#closed = true;
    this.#found?.close();
  }

  get #connection(): Connection {
    if (this.#found === undefined) throw new Error("the connection is not open yet");
    return this.#found;
  }
}

/** Waits until the server has loaded its data. The ready check of ioredis needs INFO, which some services remove. */
export async function untilServing(connection: Connection, clock: Clock, delayed?: Delayed): Promise<void> {
  for (;;) {
    try {
      await connection.send(["ping"]);
      return;
    } catch (error) {
      if (isUnavailableCommand(error)) return;
      if (replyCode(error) !== "LOADING") throw error;
      delayed?.(error as Error);
    }
    await sleep(clock, READY_POLL_MS);
  }
}

export function pick<T>(list: readonly T[], clock: Clock): T | undefined {
  return list[Math.floor(clock.random() * list.length)];
}

/** The drivers' option for nodes that announce an address which the client cannot reach. */
export type AddressMap =
  | Record<string, HostPort>
  | ((address: string) => HostPort | null | undefined)
  | null
  | undefined;

export function mapAddress(map: AddressMap, address: string): HostPort {
  return (typeof map === "function" ? map(address) : map?.[address]) ?? parseAddress(address);
}

/** Parses `host:port`, where the host may be an IPv6 address. */
export function parseAddress(address: string): HostPort {
  const colon = address.lastIndexOf(":");
  if (colon <= 0) throw new Error("the address of the Cluster node is unknown");
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ""), port: Number(address.slice(colon + 1)) };
}
