/** Wake-ups from the nodes: one channel for this process, on every node. Opened with the first request that waits. */
import type { Clock } from "../../runtime/clock.ts";
import { Link } from "../../clients/redis/link.ts";
import type { RedlockNode } from "./node.ts";
import { CHANNEL_PREFIX } from "./scripts.ts";

export interface WakeupEvents {
  /** `name` was released on one node; so many processes are told. */
  released(name: string, node: number, processes: number): void;
  /** Our lock of `name` was taken away by hand. */
  evicted(name: string): void;
  /** Wake-ups may have been lost. */
  missed(): void;
}

const OPEN_TIMEOUT_MS = 5_000;
/** A frozen node is not waited for: the others wake us, and a waiter looks by itself after a keep-alive period. */
const PATIENCE_MS = 250;

export class WakeupListener {
  readonly #links: Link[];
  readonly #clock: Clock;
  #opened: Promise<void> | undefined;
  /** `open` has resolved: whoever listens from now on may have missed something. */
  #isOpen = false;

  constructor(channel: string, nodes: readonly RedlockNode[], clock: Clock, events: WakeupEvents) {
    this.#clock = clock;
    this.#links = nodes.map(
      (node) =>
        new Link({
          clock,
          openTimeoutMs: OPEN_TIMEOUT_MS,
          open: () => node.source.openSubscriber(),
          prepare: async (connection) => {
            await connection.subscribe(CHANNEL_PREFIX + channel, (message) => passOn(events, node.index, message));
            if (this.#isOpen) events.missed();
          },
        }),
    );
  }

  /**
   * Resolves when every node was subscribed to, or failed to be once, or does not answer. Those are tried again; when one of them
   * succeeds later, wake-ups count as missed. Never rejects.
   */
  open(): Promise<void> {
    this.#opened ??= this.#open();
    return this.#opened;
  }

  async #open(): Promise<void> {
    await new Promise<void>((resolve) => {
      const timer = this.#clock.after(PATIENCE_MS, resolve);
      void Promise.allSettled(this.#links.map((link) => link.open())).then(() => {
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

function passOn(events: WakeupEvents, node: number, message: string): void {
  const [, event, processes, name] = /^([a-z]+)\|(\d+)\|(.*)$/s.exec(message) ?? [];
  if (name === undefined) return;
  if (event === "released") events.released(name, node, Number(processes));
  else if (event === "evicted") events.evicted(name);
}
