/** Connections to the master of a Sentinel group, for a URL and for the user's Sentinel client. */
import type { Command, Connection, Delayed, Source } from "../connection.ts";
import { isUnavailableCommand, messageOf } from "../errors.ts";
import { SentinelGroup, type SentinelGroupOptions } from "./sentinel-group.ts";

export type SentinelRouting = Required<Pick<Source, "open" | "openMember" | "whyDelayed" | "sentinels" | "close">>;

const PROMOTING = "a Sentinel is still promoting a replica, which can take up to its failover-timeout";

/** Does not connect. */
export function sentinelRouting(options: SentinelGroupOptions): SentinelRouting {
  const group = new SentinelGroup(options);
  return {
    open: (_address, atOnce) => new MasterConnection(group, atOnce),
    openMember: (address) => options.openServer(address),
    whyDelayed: () => (group.isPromoting ? PROMOTING : undefined),
    sentinels: () => options,
    close: async () => group.close(),
  };
}

/**
 * Withholds replies and messages while it is uncertain that their server is the master, and ends when another one is.
 * Commands are never delayed: what a former master executes is discarded with it, and the caller retries on the new
 * one.
 */
class MasterConnection implements Connection {
  readonly #group: SentinelGroup;
  readonly #atOnce: boolean | undefined;
  #server: Connection | undefined;
  #stopListening: (() => void) | undefined;
  #onEnd: ((error: Error) => void) | undefined;
  #endedBy: Error | undefined;
  /** Shared by everything that is withheld, which keeps its order. */
  #confirming: Promise<void> | undefined;

  constructor(group: SentinelGroup, atOnce?: boolean) {
    this.#group = group;
    this.#atOnce = atOnce;
  }

  async ready(delayed?: Delayed): Promise<void> {
    let address: string;
    // The master can change between the confirmation and this continuation.
    do address = await this.#group.confirm(this.#isOpen);
    while (address !== this.#group.master);
    if (this.#endedBy !== undefined) throw this.#endedBy;
    this.#server = this.#group.options.openServer(address, this.#atOnce);
    this.#stopListening = this.#group.onSwitch(() => this.#end(new Error("the Sentinels promoted another master")));
    await this.#server.ready(delayed);
    this.#server.onEnd((error) => this.#end(error));
    const info = await this.#server.send(["info", "replication"]).catch((error: unknown) => {
      if (!isUnavailableCommand(error)) throw error;
    });
    if (String(info).includes("role:slave")) throw new Error("the server that the Sentinels named is a replica");
  }

  send(command: Command): Promise<unknown> {
    return this.#connection.send(command).then((reply) => this.#confirmation()?.then(() => reply) ?? reply);
  }

  subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    return this.#connection.subscribe(channel, (message) => {
      const confirmation = this.#confirmation();
      if (confirmation === undefined) onMessage(message);
      else confirmation.then(() => onMessage(message), ignore);
    });
  }

  async unsubscribe(channel: string): Promise<void> {
    await this.#connection.unsubscribe(channel);
    await this.#confirmation();
  }

  keepAlive(on: boolean): void {
    this.#server?.keepAlive(on);
  }

  onEnd(listener: (error: Error) => void): void {
    if (this.#endedBy === undefined) this.#onEnd = listener;
    else listener(this.#endedBy);
  }

  close(): void {
    this.#onEnd = undefined;
    this.#end(new Error("the connection was closed"));
  }

  /** Undefined if what has just arrived may be delivered immediately. */
  #confirmation(): Promise<void> | undefined {
    if (this.#endedBy !== undefined) return Promise.reject(this.#endedBy);
    if (this.#confirming === undefined && this.#group.isConfirmed()) return undefined;
    const confirmed = this.#group.confirm(this.#isOpen).catch((error: unknown) => {
      this.#end(new Error(`no Sentinel confirms the master: ${messageOf(error)}`));
    });
    const confirming = Promise.all([this.#confirming, confirmed]).then(() => {
      if (this.#confirming === confirming) this.#confirming = undefined;
      if (this.#endedBy !== undefined) throw this.#endedBy;
    });
    this.#confirming = confirming;
    return confirming;
  }

  #end(error: Error): void {
    if (this.#endedBy !== undefined) return;
    this.#endedBy = error;
    this.#stopListening?.();
    this.#server?.close();
    this.#onEnd?.(error);
  }

  readonly #isOpen = (): boolean => this.#endedBy === undefined;

  get #connection(): Connection {
    if (this.#server === undefined) throw new Error("the connection is not open yet");
    return this.#server;
  }
}

function ignore(): void {}
