/**
 * The user's node-redis Sentinel client. It follows a planned failover seconds late, so Holdfast copies its settings
 * and opens connections of its own. Where an old version hides the settings, it uses the client and warns.
 */
import { withTimeout } from "../../../runtime/timeouts.ts";
import type { HostPort } from "../../../config/url.ts";
import { ClientClosedError } from "../../../runtime/closed-client.ts";
import { ConfigError } from "../../../runtime/errors.ts";
import { warnOnce } from "../../../runtime/warning.ts";
import {
  type Command,
  type Connection,
  type AddressMap,
  mapAddress,
  SharedClient,
  type Source,
  type SourceSettings,
} from "../connection.ts";
import type { Emitter } from "./error-guard.ts";
import { SERVERS_PER_LOOKUP } from "../topology/lookup.ts";
import { common, type Listener, type NodeRedisClient, OwnConnection, PLAIN, requireOldVersion } from "./node-redis.ts";
import { type SentinelRouting, sentinelRouting } from "../topology/sentinel-source.ts";
import { addressOf, fieldsOf } from "../topology/sentinel.ts";

/** What `createSentinel()` returns. */
export interface NodeRedisSentinel extends Emitter {
  readonly isOpen: boolean;
  sendCommand(isReadonly: boolean | undefined, args: string[], options?: object): Promise<unknown>;
  subscribe(channel: string, listener: Listener): Promise<unknown>;
  unsubscribe(channel: string, listener: never): Promise<unknown>;
}

/** Members that are kept out of the public types, because they differ between versions. */
interface Details {
  readonly _self?: unknown;
  _execute?(isReadonly: boolean, run: (client: NodeRedisClient) => unknown): Promise<unknown>;
  duplicate?(): unknown;
  getSentinelNode?(): HostPort | undefined;
  getMasterNode?(): HostPort | undefined;
}

/** The options of `createSentinel()` that lead to the Sentinels. */
interface SentinelOptions {
  readonly name: string;
  readonly sentinelRootNodes: readonly HostPort[];
  readonly sentinelClientOptions?: object | undefined;
  readonly nodeAddressMap?: AddressMap;
}

export function nodeRedisSentinelSource(sentinel: NodeRedisSentinel & Details, settings: SourceSettings): Source {
  let own: SentinelRouting | undefined;
  return {
    ...common(sentinel),
    prepare: async () => {
      own ??= await copyRouting(sentinel, settings);
      if (own !== undefined) return;
      requireOldVersion(sentinel, "Sentinel settings");
      warnOnce(
        "HOLDFAST_REDIS_SENTINEL",
        "Holdfast cannot reach the Sentinels of this node-redis client, so a planned failover can grant a lock twice. Upgrade to redis 6, or use a redis+sentinel:// URL.",
      );
    },
    open: () =>
      own?.open() ?? new SharedClient((command) => sentinel.sendCommand(false, [...command], PLAIN), settings.clock),
    openSubscriber: () => own?.openSubscriber() ?? new SentinelSubscriber(sentinel),
    openDedicated: (address, atOnce) => {
      if (own !== undefined) return own.openDedicated(address, atOnce);
      throw new ConfigError(
        "a dedicated connection is required, which this node-redis Sentinel client cannot provide. Use a redis+sentinel:// URL or an ioredis client.",
      );
    },
    openMember: (address) => own?.openMember?.(address),
    whyDelayed: () => own?.whyDelayed?.(),
    sentinels: () => own?.sentinels?.() ?? "hidden",
    closedClient: () =>
      own !== undefined || sentinel.isOpen ? undefined : new ClientClosedError("redis Sentinel client"),
    canDuplicate: () => own !== undefined,
    close: async () => await own?.close(),
  };
}

async function copyRouting(sentinel: Details, settings: SourceSettings): Promise<SentinelRouting | undefined> {
  const master = (await sentinel["_execute"]?.(false, (client) => client)) as NodeRedisClient | undefined;
  if (typeof master?.duplicate !== "function") return undefined;
  // A duplicate would inherit the master's credentials and TLS options.
  const Client = master.constructor as new (options: object) => NodeRedisClient;
  const dialer = (options: object | undefined) => {
    const template = new Client({ ...options, RESP: 2, maintNotifications: "disabled" });
    return (socket: HostPort) => new OwnConnection(template, settings, socket);
  };
  const options = readOptions(sentinel) ?? (await inferOptions(sentinel, dialer(undefined), settings));
  if (options === undefined) return undefined;
  const { name, sentinelRootNodes, sentinelClientOptions, nodeAddressMap: map } = options;
  const mapped = (address: string): HostPort => mapAddress(map, address);
  const dialSentinel = dialer(sentinelClientOptions);
  return sentinelRouting({
    ...settings,
    masterName: name,
    seeds: sentinelRootNodes.map(({ host, port }) => `${host}:${port}`),
    openSentinel: (address) => dialSentinel(mapped(address)),
    openServer: (address) => new OwnConnection(master, settings, mapped(address)),
  });
}

/** The options are private, but since version 6 `duplicate` passes them to the constructor of its receiver. */
function readOptions(sentinel: Details): SentinelOptions | undefined {
  const receiver: object = Object.create({
    _self: sentinel["_self"],
    constructor: function (options: object) {
      return options;
    },
  });
  try {
    const options = sentinel.duplicate?.call(receiver) as Partial<SentinelOptions> | undefined;
    return Array.isArray(options?.sentinelRootNodes) ? (options as SentinelOptions) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Version 5 reveals only addresses. They suffice if the Sentinels need neither a password nor TLS, and no address is
 * mapped.
 */
async function inferOptions(
  sentinel: Details,
  dial: (socket: HostPort) => Connection,
  { clock, connectTimeoutMs }: SourceSettings,
): Promise<SentinelOptions | undefined> {
  const [node, master] = [sentinel.getSentinelNode?.(), sentinel.getMasterNode?.()];
  if (node === undefined || master === undefined) return undefined;
  const connection = dial({ host: node.host, port: node.port });
  try {
    const reply = connection.ready().then(() => connection.send(["sentinel", "masters"]));
    const masters = await withTimeout(clock, connectTimeoutMs / SERVERS_PER_LOOKUP, reply, () => new Error("no reply"));
    const found = (masters as unknown[])
      .map(fieldsOf)
      .find((each) => addressOf(each) === `${master.host}:${master.port}`);
    return found && { name: found.get("name") ?? "", sentinelRootNodes: [node] };
  } catch {
    return undefined;
  } finally {
    connection.close();
  }
}

/** The Sentinel client has pub/sub connections of its own. When it changes to another master, we subscribe again. */
class SentinelSubscriber implements Connection {
  readonly resubscribes: boolean = true;
  readonly #sentinel: NodeRedisSentinel;
  readonly #onChange = (event: unknown): void => {
    if ((event as { readonly type?: unknown }).type !== "MASTER_CHANGE") return;
    this.close();
    this.#ended?.(new Error("the Sentinels promoted another master"));
  };
  #channel = "";
  #listener: Listener = () => {};
  #ended: ((error: Error) => void) | undefined;

  constructor(sentinel: NodeRedisSentinel) {
    this.#sentinel = sentinel;
  }

  ready(): Promise<void> {
    return Promise.resolve();
  }

  /** The driver does not expose its pub/sub connection, so a heartbeat goes to the master instead. */
  send(command: Command): Promise<unknown> {
    return this.#sentinel.sendCommand(false, [...command]);
  }

  async subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    this.#channel = channel;
    this.#listener = onMessage;
    this.#sentinel.on("topology-change", this.#onChange);
    await this.#sentinel.subscribe(channel, onMessage);
  }

  keepAlive(): void {}

  onEnd(listener: (error: Error) => void): void {
    this.#ended = listener;
  }

  close(): void {
    this.#sentinel.off("topology-change", this.#onChange);
    // Without a server there is nothing to unsubscribe from.
    this.#sentinel.unsubscribe(this.#channel, this.#listener as never).catch(() => {});
  }
}
