/** A subscription to one channel, on a connection of its own. */
import type { Timer } from "../../runtime/clock.ts";
import { startTimeout, withTimeout } from "../../runtime/timeouts.ts";
import type { Connection, Source, SourceSettings } from "./connection.ts";
import { isUnavailableCommand, RedisOutcomeUnknownError, replyCode } from "./errors.ts";
import { Link } from "./link.ts";

export interface Subscriber {
  message(text: string): void;
  /** Called for the first subscription and after each reconnection. Messages published in between are lost. */
  subscribed(): void;
  /** Called by each check of `watch` that finds the subscription unresponsive. */
  readonly silent?: () => void;
  /** Whether to keep watching, and to reconnect after the connection has ended. Default: always. */
  readonly isNeeded?: () => boolean;
  /** A further channel, which several clients share. Its name is read when a connection is ready. */
  readonly broadcast?: { channel(): string; message(text: string): void } | undefined;
  /** Whether each connection also subscribes to a `CanaryChannel`. Default: false. */
  readonly needsCanary?: boolean;
}

/**
 * A channel to which only one connection ever subscribes. A script that finds it subscribed knows that the server has
 * not closed all connections since `sinceMs`, even if the script was delayed or sent again.
 */
export interface CanaryChannel {
  readonly channel: string;
  /** When the server confirmed the subscription, on the monotonic clock. */
  readonly sinceMs: number;
}

export interface SubscriptionHooks {
  /** Runs on each new connection before it subscribes. */
  readonly check?: (connection: Connection) => Promise<void>;
  /** Called with each ping of `watch`. */
  readonly watching?: () => void;
}

const PING_INTERVAL_MS = 1_000;

export class Subscription {
  readonly #link: Link;
  readonly #source: Source;
  readonly #settings: SourceSettings;
  readonly #hooks: SubscriptionHooks;
  readonly #subscriber: Subscriber;
  readonly #channels: readonly string[];
  readonly #canaries = new WeakMap<Connection, CanaryChannel>();
  #canaryCount = 0;
  #denials = 0;
  #ping: { readonly connection: Connection; isOverdue: boolean } | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  /** Several channels are alternatives: the next one is tried when the server denies the current one. */
  constructor(
    source: Source,
    settings: SourceSettings,
    channels: readonly string[],
    subscriber: Subscriber,
    hooks: SubscriptionHooks = {},
  ) {
    this.#source = source;
    this.#hooks = hooks;
    this.#settings = settings;
    this.#subscriber = subscriber;
    this.#channels = channels;
    this.#link = new Link({
      clock: settings.clock,
      openTimeoutMs: settings.connectTimeoutMs,
      open: () => source.open(),
      isNeeded: subscriber.isNeeded ?? (() => true),
      prepare: async (connection) => {
        await hooks.check?.(connection);
        const channel = channels[this.#denials % channels.length] ?? "";
        const { broadcast } = subscriber;
        await Promise.all([
          connection.subscribe(channel, (text) => subscriber.message(text)),
          this.#subscribeCanary(connection, channel),
          broadcast && connection.subscribe(broadcast.channel(), (text) => broadcast.message(text)),
        ]);
        subscriber.subscribed();
      },
      failed: (error) => {
        if (isUnavailableCommand(error)) this.#denials++;
      },
    });
  }

  /** False while there is no connection, its reply to a ping is overdue, or its node has left the Cluster. */
  get isResponsive(): boolean {
    const connection = this.#link.current;
    if (connection === undefined || this.#source.hasLeft?.(connection) === true) return false;
    return !(this.#ping?.connection === connection && this.#ping.isOverdue);
  }

  /** The canary channel of the current connection, if it has one. */
  get canary(): CanaryChannel | undefined {
    const connection = this.#link.current;
    return connection && this.#canaries.get(connection);
  }

  /** Makes one attempt to subscribe, and another for each alternative to a denied channel. */
  async open(alternatives: number = this.#channels.length - 1): Promise<void> {
    try {
      await this.#link.open();
    } catch (error) {
      if (alternatives === 0 || !isUnavailableCommand(error)) throw error;
      await this.open(alternatives - 1);
    }
  }

  /**
   * Closes the connection until it is needed, once the attempt in progress has ended. Resolves to whether it was open.
   */
  async suspend(): Promise<boolean> {
    const connection = await this.#link.open().catch(() => undefined);
    this.#link.drop(connection, new Error("the connection was closed"));
    return connection !== undefined;
  }

  /**
   * Reconnects if necessary, and pings for as long as the subscriber is needed: nothing else is ever sent, so a dropped
   * connection would go unnoticed. The connection is replaced if a reply takes longer than `patienceMs`.
   */
  watch(patienceMs: number): void {
    this.#link.wake();
    if (this.#timer !== undefined || this.#isClosed) return;
    this.#after(PING_INTERVAL_MS, () => {
      this.#sendPing();
      this.#hooks.watching?.();
      this.#after(patienceMs, () => {
        if (this.#ping !== undefined) this.#ping.isOverdue = true;
        this.watch(patienceMs);
        this.replaceIfSilent();
        if (!this.isResponsive) this.#subscriber.silent?.();
      });
    });
  }

  /** Moves to a new connection if that responds before the overdue ping does. */
  replaceIfSilent(): void {
    if (!this.isResponsive) void this.#link.replace(() => !this.isResponsive);
  }

  /** Moves to a new connection without a gap, in which the server would take this process for crashed. */
  reconnect(): void {
    void this.#link.replace(() => true);
  }

  /** Resolves when every message of `Subscriber.broadcast` that will arrive on the current connection has arrived. */
  async leaveBroadcast(): Promise<void> {
    const { broadcast } = this.#subscriber;
    if (broadcast !== undefined && this.isResponsive) await this.#link.current?.unsubscribe(broadcast.channel());
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#link.close();
  }

  async #subscribeCanary(connection: Connection, mainChannel: string): Promise<void> {
    if (this.#subscriber.needsCanary !== true) return;
    const channel = `${mainChannel}.${++this.#canaryCount}`;
    await connection.subscribe(channel, () => {});
    this.#canaries.set(connection, { channel, sinceMs: this.#settings.clock.monotonicMs() });
  }

  #after(delayMs: number, run: () => void): void {
    this.#timer = startTimeout(this.#settings.clock, delayMs, () => {
      this.#timer = undefined;
      if (this.#subscriber.isNeeded?.() !== false) run();
    });
  }

  #sendPing(): void {
    const connection = this.#link.current;
    if (connection === undefined || connection === this.#ping?.connection) return;
    const { clock, connectTimeoutMs } = this.#settings;
    const expire = (): Error => new RedisOutcomeUnknownError("no reply to PING");
    this.#ping = { connection, isOverdue: false };
    void withTimeout(clock, connectTimeoutMs, connection.send(["ping"]), expire)
      .catch((error: unknown) => {
        if (replyCode(error) === undefined) this.#link.drop(connection, error as Error);
      })
      .finally(() => {
        if (this.#ping?.connection === connection) this.#ping = undefined;
      });
  }
}
