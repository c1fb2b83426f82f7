/** Connections through `ioredis`. The types are structural, because the package is optional. */
import type { HostPort } from "../../../config/url.ts";
import { nextTick } from "../../../runtime/clock.ts";
import { clusterRouting, seedAddress } from "../topology/cluster.ts";
import {
  type AddressMap,
  type ClientSettings,
  type Command,
  type Connection,
  type Delayed,
  type Dial,
  mapAddress,
  parseAddress,
  type Source,
  type SourceSettings,
  untilServing,
} from "../connection.ts";
import { requireNextTick } from "./fake-timers.ts";
import { type ApplicationClient, SelectedDatabase } from "./selected-database.ts";
import { type ClientState, startupOf } from "./startup.ts";
import { SERVERS_PER_LOOKUP } from "../topology/lookup.ts";
import { type SentinelRouting, sentinelRouting } from "../topology/sentinel-source.ts";
import { type ResettableSocket, resetSocket } from "../../../runtime/reset-socket.ts";

interface IoredisCommon {
  readonly isCluster: boolean;
  readonly options: object;
  readonly status: string;
  call(command: string, ...args: string[]): Promise<unknown>;
  subscribe(...channels: string[]): Promise<unknown>;
  unsubscribe(...channels: string[]): Promise<unknown>;
  on(event: string, listener: (...args: unknown[]) => void): unknown;
  off(event: string, listener: (...args: unknown[]) => void): unknown;
  listenerCount(event: string): number;
  connect(): Promise<unknown>;
  disconnect(): void;
}

/** An ioredis `Redis` client, for one server or a Sentinel group. */
export interface IoredisClient extends IoredisCommon {
  duplicate(override?: object): IoredisClient;
}

/** An ioredis `Cluster` client. */
export interface IoredisCluster extends IoredisCommon {
  readonly slots: readonly (readonly string[])[];
  nodes(role: "master"): IoredisClient[];
}

export interface IoredisModule {
  readonly default: { new (options: object): IoredisClient; readonly prototype: object };
}

/** Members that are kept out of the public types, because their declarations differ between versions. */
type Details = {
  readonly options: Partial<HostPort & { path: string; db: number; keyPrefix: string | Buffer }>;
  readonly condition?: { readonly select?: number; readonly subscriber?: unknown };
  /** The state before the connection was lost, until the next one is ready. */
  readonly prevCondition?: { readonly select?: number } | null;
  /** Of a Cluster. */
  readonly startupNodes?: readonly (string | number | Partial<HostPort>)[];
  readonly stream?: ResettableSocket & { cork?(): void; uncork?(): void; ref?(): void; unref?(): void };
  readonly connector?: { readonly stream?: { on?(event: "error", listener: () => void): unknown } };
  readonly commandQueue?: CommandQueue;
  readonly offlineQueue?: CommandQueue;
};

interface Pipelining {
  pipeline(commands: [Command]): { exec(): Promise<[[error: Error | null, reply: unknown]]> };
}

interface CommandQueue {
  readonly length: number;
  toArray(): readonly { readonly command: { readonly name: string; readonly args: readonly unknown[] } }[];
}

interface SentinelOptions {
  readonly sentinels?: readonly Partial<HostPort & { family: number }>[] | null;
  readonly name?: string;
  readonly role?: string;
  readonly Connector?: unknown;
  readonly family?: number;
  readonly sentinelUsername?: string;
  readonly sentinelPassword?: string;
  readonly sentinelTLS?: object;
  readonly enableTLSForSentinelMode?: boolean;
  readonly tls?: object;
  readonly natMap?: AddressMap;
}

/** Our connections end when they break and never resend a command. `Link` opens the next one. */
function ownOptions({ connectTimeoutMs }: SourceSettings): object {
  return {
    lazyConnect: true,
    retryStrategy: null,
    sentinelRetryStrategy: null,
    reconnectOnError: null,
    // Its connections to the Sentinels would keep the process alive.
    failoverDetector: false,
    enableOfflineQueue: true,
    // It needs INFO, and waits silently while the server is loading. `untilServing` replaces it.
    enableReadyCheck: false,
    autoResubscribe: false,
    autoResendUnfulfilledCommands: false,
    enableAutoPipelining: false,
    maxRetriesPerRequest: null,
    readOnly: false,
    monitor: false,
    stringNumbers: false,
    commandTimeout: undefined,
    socketTimeout: undefined,
    keepAlive: 10_000,
    disconnectTimeout: 50,
    connectTimeout: connectTimeoutMs,
    sentinelCommandTimeout: connectTimeoutMs / SERVERS_PER_LOOKUP,
  };
}

export function ioredisDialer({ default: Redis }: IoredisModule, settings: SourceSettings): Dial {
  // HELLO is not available everywhere.
  const common = { ...ownOptions(settings), protocol: 2, disableClientInfo: true };
  return ({ socket, database, ...login }, atOnce) =>
    new OwnConnection(new Redis({ ...common, ...socket, ...login, db: database }), settings, atOnce);
}

/** The source for the user's client of one server or a Sentinel group. */
export function ioredisSource(client: IoredisClient & Details, settings: ClientSettings): Source {
  const selected = new SelectedDatabase(applicationClientOf(client, settings.prefix), settings);
  const database = (): number => selected.current;
  const openOwn = (atOnce?: boolean, overrides?: object): Connection => {
    const openIn = (db: number): Connection =>
      new OwnConnection(client.duplicate({ ...ownOptions(settings), db, ...overrides }), settings, atOnce, database);
    return selected.open(openIn);
  };
  return {
    library: "ioredis",
    cluster: false,
    keyPrefix: String(client.options.keyPrefix ?? ""),
    database,
    written: (key) => key,
    masterOf: () => "",
    masters: () => [],
    ...(routeBySentinels(client, openOwn, settings) ?? {
      mayBeProxy: true,
      ...startupOfIoredis(client),
      open: (_address, atOnce) => openOwn(atOnce),
      openMember: (address) => (connectsByAddress(client.options) ? openOwn(false, parseAddress(address)) : undefined),
      close: async () => {},
    }),
  };
}

function applicationClientOf(client: IoredisClient & Details, prefix: string): ApplicationClient {
  const { host, port, path, sentinels, name }: Details["options"] & SentinelOptions = client.options;
  return {
    address: sentinels ? `the master ${name}` : (path ?? `${host}:${port}`),
    prefix,
    assumed: () => recordedDatabase(client),
    upcoming: () =>
      ["ready", "end"].includes(client.status) ? undefined : (pendingSelect(client) ?? recordedDatabase(client)),
    isClosed: () => client.status === "end",
    isSubscriber: () => Boolean(client.condition?.subscriber),
    // A subclass may override `set`, and with auto-pipelining, `call` of ioredis 5.0 drops the command's name.
    send: async (command) => {
      const [[error, reply]] = await (client as IoredisClient & Pipelining).pipeline([command]).exec();
      if (error !== null) throw error;
      return reply;
    },
  };
}

/** The driver records only a command named "select" in lower case, and so misses `call("SELECT")`. */
function recordedDatabase({ prevCondition, condition, options }: Details): number {
  return (prevCondition ?? condition)?.select ?? options.db ?? 0;
}

/** The database of the last SELECT that the server has not answered yet. */
function pendingSelect({
  status,
  prevCondition,
  commandQueue,
  offlineQueue,
}: IoredisClient & Details): number | undefined {
  // The handshake of a reconnection selects the `db` option, and the driver then restores the previous database.
  const isRestoring = status === "connect" && Boolean(prevCondition);
  const queues = isRestoring ? [offlineQueue] : [commandQueue, offlineQueue];
  const pending = queues.flatMap((queue) => queue?.toArray() ?? []);
  const last = pending.findLast(({ command }) => command.name.toLowerCase() === "select");
  return last && Number(last.command.args[0]);
}

/** Starts a lazy client, as its first command would. */
function startupOfIoredis(client: IoredisCommon): ReturnType<typeof startupOf> {
  const stateOf = (): ClientState => {
    if (client.status === "end") return "closed";
    return client.status === "ready" ? "ready" : "connecting";
  };
  const { prepare, whyDelayed } = startupOf(client, stateOf, !client.isCluster);
  return {
    prepare: () => {
      if (client.status === "wait") client.connect().catch(() => {});
      return prepare();
    },
    whyDelayed,
  };
}

function connectsByAddress(options: object): boolean {
  const { path, sentinels, Connector }: SentinelOptions & { readonly path?: string } = options;
  return !path && !sentinels && !Connector;
}

/** A duplicate would stay on the former master after a planned failover, so Holdfast follows the Sentinels itself. */
function routeBySentinels(
  client: IoredisClient,
  openOwn: (atOnce: boolean | undefined, overrides: object) => Connection,
  settings: SourceSettings,
): SentinelRouting | undefined {
  const options: SentinelOptions = client.options;
  const { sentinels, name, natMap } = options;
  if (!sentinels || name === undefined || options.role === "slave" || options.Connector) return undefined;
  const seeds = new Map(sentinels.map((each) => [`${each.host ?? "localhost"}:${each.port ?? 26_379}`, each.family]));
  const mapped = (address: string): HostPort => mapAddress(natMap, address);
  const direct = { sentinels: null, path: undefined };
  const sentinelOptions = {
    ...ownOptions(settings),
    ...direct,
    username: options.sentinelUsername,
    password: options.sentinelPassword,
    tls: options.sentinelTLS,
    db: 0,
    protocol: 2,
    replyMapping: undefined,
    himportFieldsets: undefined,
    disableClientInfo: true,
  };
  const tls = options.enableTLSForSentinelMode === true ? options.tls : undefined;
  return sentinelRouting({
    ...settings,
    masterName: name,
    seeds: [...seeds.keys()],
    openSentinel: (address) => {
      const socket = seeds.has(address) ? parseAddress(address) : mapped(address);
      const family = seeds.get(address) ?? options.family;
      return new OwnConnection(client.duplicate({ ...sentinelOptions, ...socket, family }), settings);
    },
    openServer: (address, atOnce) => openOwn(atOnce, { ...direct, ...mapped(address), tls }),
  });
}

/** The source for the user's Cluster client, whose nodes provide the settings; see cluster.ts. */
export function ioredisClusterSource(cluster: IoredisCluster & Details, settings: SourceSettings): Source {
  const keyPrefix = String(cluster.options.keyPrefix ?? "");
  const { natMap } = cluster.options as { natMap?: AddressMap };
  const addressOf = ({ options }: Details): string => `${options.host}:${options.port}`;
  const seeds = () => cluster.startupNodes?.map(seedAddress) ?? [];
  const nodeAt = (address: string): IoredisClient | undefined => {
    const { host, port } = mapAddress(natMap, address);
    const byAddress = new Map(cluster.nodes("master").map((node) => [addressOf(node), node]));
    return byAddress.get(`${host}:${port}`) ?? byAddress.get(address);
  };
  // Kept for the time after the application has closed its client, which then has no nodes.
  let template: IoredisClient | undefined;
  const open = (address: string): Connection => {
    const node = nodeAt(address);
    template = node ?? cluster.nodes("master")[0] ?? template;
    if (template === undefined) throw new Error("the Cluster client knows no master yet");
    const socket = node ? {} : mapAddress(seeds().includes(address) ? undefined : natMap, address);
    // A node has the user's login and TLS options, but not the prefix.
    return new OwnConnection(template.duplicate({ ...ownOptions(settings), keyPrefix, ...socket }), settings);
  };
  const hints = () => cluster.nodes("master").map(addressOf);
  const routing = clusterRouting({ seeds, hints, open }, keyPrefix, settings);
  const startup = startupOfIoredis(cluster);
  return {
    ...routing,
    library: "ioredis",
    keyPrefix,
    written: (key) => key,
    prepare: startup.prepare,
    whyDelayed: () => startup.whyDelayed() ?? routing.whyDelayed?.(),
  };
}

/**
 * A command with this many words is written immediately, so that the server works while the client prepares the next
 * one.
 */
const LARGE_COMMAND = 32;

/** ioredis makes one system call per command. Once several commands are in flight, the rest of the turn shares one. */
function coalescing(client: IoredisClient & Details): (command: Command) => Promise<unknown> {
  let corked: Details["stream"];
  const uncork = (): void => {
    corked?.uncork?.();
    corked = undefined;
  };
  return (command) => {
    const sent = client.call(...command);
    if (command.length >= LARGE_COMMAND) uncork();
    else if (corked === undefined && client.commandQueue?.length !== 1) {
      corked = client.stream;
      corked?.cork?.();
      nextTick(uncork);
    }
    return sent;
  };
}

class OwnConnection implements Connection {
  readonly send: Connection["send"];
  readonly #client: IoredisClient & Details;
  readonly #settings: SourceSettings;
  #firstError: Error | undefined;
  #alive = false;
  #closed = false;

  /** With `database`, the connection follows the application's `select`. */
  constructor(client: IoredisClient & Details, settings: SourceSettings, atOnce = false, database?: () => number) {
    this.#client = client;
    this.#settings = settings;
    const send = atOnce ? (command: Command) => client.call(...command) : coalescing(client);
    this.send = (command) => {
      if (database === undefined || database() === recordedDatabase(client) || command[0] === "ping")
        return send(command);
      // The command has run in the wrong database if SELECT fails.
      const selected = send(["select", String(database())]);
      selected.catch(() => this.close());
      return Promise.all([selected, send(command)]).then(([, reply]) => reply);
    };
    client.on("error", (error) => (this.#firstError ??= error as Error));
    client.on("connect", () => this.keepAlive(this.#alive));
  }

  async ready(delayed?: Delayed): Promise<void> {
    await requireNextTick("ioredis");
    if (this.#closed) throw new Error("the connection was closed");
    try {
      await this.#client.connect();
      await untilServing(this, this.#settings.clock, delayed);
    } catch (error) {
      // ioredis rejects with "Connection is closed" and reports the reason as an event.
      throw this.#firstError ?? error;
    }
    // After a refused AUTH or SELECT, ioredis may continue as the default user or in database 0.
    if (this.#firstError !== undefined) throw this.#firstError;
  }

  async subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    this.#client.on("message", (from, message) => from === channel && onMessage(String(message)));
    await this.#client.subscribe(channel);
  }

  async unsubscribe(channel: string): Promise<void> {
    await this.#client.unsubscribe(channel);
  }

  keepAlive(on: boolean): void {
    this.#alive = on;
    if (on) this.#client.stream?.ref?.();
    else this.#client.stream?.unref?.();
  }

  onEnd(listener: (error: Error) => void): void {
    const notify = () => listener(this.#firstError ?? new Error("the connection was closed"));
    if (this.#client.status === "end") notify();
    else this.#client.on("end", notify);
  }

  close(): void {
    this.#closed = true;
    // ioredis handles only the first error of a socket, and one that is closed during the TLS handshake can emit two.
    this.#client.connector?.stream?.on?.("error", () => {});
    const { stream, commandQueue } = this.#client;
    if (stream !== undefined && (commandQueue?.length ?? 0) > 0) resetSocket(stream);
    // On a client that has already ended, disconnect() starts a timer that keeps the process alive.
    if (this.#client.status !== "end") this.#client.disconnect();
  }
}
