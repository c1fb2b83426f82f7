/** Wake-ups from the nodes: one channel for this process, on every node. Opened for the first waiter or long hold. */
import { isUnavailableCommand } from "../../clients/redis/errors.ts";
import { Subscription } from "../../clients/redis/subscription.ts";
import type { Clock, Timer } from "../../runtime/clock.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import type { RedlockNode } from "./node.ts";
import { CHANNEL_PREFIX } from "./scripts.ts";
import { responseTimeoutMs, type Settings } from "./options.ts";

export interface WakeupEvents {
  /** One node has released `name`, or reserved it for this process, and has woken `processes` processes. */
  released(name: string, node: number, processes: number): void;
  /** `name` has passed to another process, whose lease or reservation expires in `ms`. */
  expires(name: string, ms: number): void;
  /** A lock of this process was evicted. */
  evicted(name: string): void;
  /** Wake-ups may have been lost. */
  missed(): void;
  /** Whether a request is waiting or a lock is held. */
  readonly isNeeded: () => boolean;
}

interface Listener {
  readonly node: RedlockNode;
  /** Precedes the channel. Earlier releases publish only without the key prefix, but an ACL may require it. */
  prefix: string;
  subscription: Subscription;
  /** The subscription was responsive when it was pinged, and the reply is not overdue yet. */
  isPinged: boolean;
}

/** How long a waiter waits for the first subscriptions. If a node is frozen, the others still deliver wake-ups. */
const OPEN_TIMEOUT_MS = 250;
const PING_INTERVAL_MS = 1_000;

export class Wakeups {
  readonly #channel: string;
  readonly #listeners: Listener[];
  readonly #settings: Settings;
  readonly #clock: Clock;
  readonly #events: WakeupEvents;
  #opened: Promise<void> | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(channel: string, nodes: readonly RedlockNode[], settings: Settings, clock: Clock, events: WakeupEvents) {
    this.#channel = channel;
    this.#settings = settings;
    this.#clock = clock;
    this.#events = events;
    this.#listeners = nodes.map((node) => {
      return { node, prefix: "", subscription: this.#newSubscription(node, ""), isPinged: false };
    });
  }

  /** Whether a majority of the nodes may vote and can deliver wake-ups. */
  get hasQuorum(): boolean {
    const live = this.#listeners.filter(
      (each) => each.node.hasVote && (each.isPinged || each.subscription.isResponsive),
    );
    return live.length >= this.#settings.quorum;
  }

  /** Must be called for each wait. Resolves when the first attempts to subscribe have ended or timed out. Never rejects. */
  open(): Promise<void> {
    for (const { subscription } of this.#listeners) subscription.resume();
    if (this.#timer === undefined) this.#watch();
    this.#opened ??= new Promise((resolve) => {
      this.#clock.after(OPEN_TIMEOUT_MS, resolve);
      void this.subscribe().then(resolve);
    });
    return this.#opened;
  }

  /** Makes one attempt on every connected node, however slow. */
  async subscribe(): Promise<void> {
    await Promise.all(this.#listeners.filter(({ node }) => node.connected).map((each) => this.#subscribe(each)));
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    for (const { subscription } of this.#listeners) subscription.close();
  }

  async #subscribe(listener: Listener): Promise<void> {
    const { node, subscription } = listener;
    const isDenied = await subscription.open().then(() => false, isUnavailableCommand);
    if (!isDenied || node.source.keyPrefix === "" || this.#isClosed) return;
    if (listener.subscription === subscription) {
      subscription.close();
      listener.prefix = listener.prefix === "" ? node.source.keyPrefix : "";
      listener.subscription = this.#newSubscription(node, listener.prefix);
    }
    await listener.subscription.open().catch(() => {});
  }

  #newSubscription(node: RedlockNode, prefix: string): Subscription {
    const settings = { clock: this.#clock, connectTimeoutMs: this.#settings.connectTimeoutMs };
    return new Subscription(node.source, settings, prefix + CHANNEL_PREFIX + this.#channel, {
      message: (text) => dispatch(this.#events, node, text),
      subscribed: () => this.#events.missed(),
      isNeeded: this.#events.isNeeded,
    });
  }

  /** A subscriber sends nothing else, so only a ping reveals that its connection has died silently. */
  #watch(): void {
    if (this.#isClosed) return;
    for (const listener of this.#listeners) {
      listener.isPinged = listener.subscription.isResponsive;
      if (listener.isPinged) listener.subscription.ping();
      else if (listener.node.connected) void this.#subscribe(listener);
    }
    this.#timer = startTimeout(this.#clock, responseTimeoutMs(this.#settings), () => {
      for (const listener of this.#listeners) listener.isPinged = false;
      const silent = this.#listeners.filter(({ subscription }) => !subscription.isResponsive);
      for (const { subscription } of silent) subscription.reconnect();
      if (silent.some(({ node }) => node.hasVote)) this.#events.missed();
      this.#timer = this.#clock.after(PING_INTERVAL_MS, () => {
        this.#timer = undefined;
        if (this.#events.isNeeded()) this.#watch();
      });
    });
  }
}

function dispatch(events: WakeupEvents, node: RedlockNode, message: string): void {
  const [, event, detail = "", name] = /^([a-z]+)\|([^|]+)\|(.*)$/s.exec(message) ?? [];
  if (name === undefined) return;
  if (event === "released") events.released(name, node.index, Number(detail));
  else if (event === "vote") events.released(name, node.index, 1);
  else if (event === "expires") events.expires(name, Number(detail));
  else if (event === "evicted") events.evicted(name);
}
