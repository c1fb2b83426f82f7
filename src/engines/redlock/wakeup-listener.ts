/** Wake-ups from the nodes: one channel for this process, on every node. Opened for the first waiter or long hold. */
import type { Clock } from "../../runtime/clock.ts";
import { Link } from "../../clients/redis/link.ts";
import type { RedlockNode } from "./node.ts";
import { CHANNEL_PREFIX } from "./scripts.ts";

export interface WakeupEvents {
  /** One node has released `name` and woken `processes` processes. */
  released(name: string, node: number, processes: number): void;
  /** `name` has passed to another process, whose lease ends in `ms`. */
  expires(name: string, ms: number): void;
  /** Our lock of `name` was taken away by hand. */
  evicted(name: string): void;
  /** Wake-ups may have been lost. */
  missed(): void;
  /** Whether a request is waiting or a lock is held. */
  readonly isNeeded: () => boolean;
}

/** How long to wait for a subscription. If a node is frozen, the others still deliver wake-ups. */
const PATIENCE_MS = 250;

export class WakeupListener {
  readonly #links: Link[];
  readonly #clock: Clock;
  readonly #nodes: readonly RedlockNode[];
  /** `RedlockNode.connections` at the time of each subscription. */
  readonly #subscribedAt: number[] = [];
  #opened: Promise<void> | undefined;
  /** `open` has resolved, so a later subscription may have missed wake-ups. */
  #isOpen = false;

  constructor(
    channel: string,
    nodes: readonly RedlockNode[],
    clock: Clock,
    connectTimeoutMs: number,
    events: WakeupEvents,
  ) {
    this.#clock = clock;
    this.#nodes = nodes;
    this.#links = nodes.map(
      (node) =>
        new Link({
          clock,
          openTimeoutMs: connectTimeoutMs,
          isNeeded: events.isNeeded,
          open: () => node.source.openSubscriber(),
          prepare: async (connection) => {
            const subscribe = (prefix: string): Promise<void> =>
              connection.subscribe(prefix + CHANNEL_PREFIX + channel, (message) => passOn(events, node, message));
            // Earlier releases publish only without the key prefix, but an ACL may confine the user to that prefix.
            const { keyPrefix } = node.source;
            await (keyPrefix === "" ? subscribe("") : subscribe("").catch(() => subscribe(keyPrefix)));
            this.#subscribedAt[node.index] = node.connections;
            if (this.#isOpen) events.missed();
          },
        }),
    );
  }

  /** On how many nodes this process is subscribed. */
  get subscriptions(): number {
    return this.#links.filter((link) => link.current !== undefined).length;
  }

  /**
   * Resolves when every node was subscribed to, or failed to be once, or does not answer. Those are tried again; when one of them
   * succeeds later, wake-ups count as missed. Never rejects.
   */
  open(): Promise<void> {
    for (const [index, link] of this.#links.entries()) {
      // A subscriber sends nothing, so it cannot notice the silent loss that the node's other connection has suffered.
      if (link.current !== undefined && this.#subscribedAt[index] !== this.#nodes[index]?.connections) {
        link.drop(link.current, new Error("the connection may be stale"));
      }
      link.wake();
    }
    this.#opened ??= this.#open();
    return this.#opened;
  }

  /** Makes one attempt on every node, however slow. */
  async subscribe(): Promise<void> {
    await Promise.allSettled(this.#links.map((link) => link.open()));
  }

  async #open(): Promise<void> {
    await new Promise<void>((resolve) => {
      const timer = this.#clock.after(PATIENCE_MS, resolve);
      void this.subscribe().then(() => {
        timer.cancel();
        resolve();
      });
    });
    this.#isOpen = true;
  }

  close(): void {
    for (const link of this.#links) link.close();
  }
}

function passOn(events: WakeupEvents, node: RedlockNode, message: string): void {
  const [, event, detail = "", name] = /^([a-z]+)\|([^|]+)\|(.*)$/s.exec(message) ?? [];
  if (name === undefined) return;
  if (event === "released") events.released(name, node.index, Number(detail));
  else if (event === "expires") events.expires(name, Number(detail));
  else if (event === "evicted") events.evicted(name);
  else if (event === "vote") events.released(name, node.index, 1);
}
