/** A subscription to one channel, on a connection of its own. */
import { withTimeout } from "../../runtime/timeouts.ts";
import type { Connection, Source, SourceSettings } from "./connection.ts";
import { RedisOutcomeUnknownError, replyCode } from "./errors.ts";
import { Link } from "./link.ts";

export interface Subscriber {
  message(text: string): void;
  /** Called for the first subscription and after each reconnection. Messages published in between are lost. */
  subscribed(): void;
  /** Whether to reconnect after the connection has ended. Default: always. */
  readonly isNeeded?: () => boolean;
}

export class Subscription {
  readonly #link: Link;
  readonly #settings: SourceSettings;
  /** The connection whose PING is unanswered. */
  #pinged: Connection | undefined;

  constructor(
    source: Source,
    settings: SourceSettings,
    channel: string,
    subscriber: Subscriber,
    check?: (connection: Connection) => Promise<void>,
  ) {
    this.#settings = settings;
    this.#link = new Link({
      clock: settings.clock,
      openTimeoutMs: settings.connectTimeoutMs,
      open: () => source.openSubscriber(),
      isNeeded: subscriber.isNeeded ?? (() => true),
      prepare: async (connection) => {
        await check?.(connection);
        await connection.subscribe(channel, (text) => subscriber.message(text));
        subscriber.subscribed();
      },
    });
  }

  /** False while there is no connection or a `ping` is unanswered. */
  get isResponsive(): boolean {
    return this.#link.current !== undefined && this.#link.current !== this.#pinged;
  }

  /** Makes one attempt to subscribe. */
  async open(): Promise<void> {
    await this.#link.open();
  }

  /** Closes the connection until it is needed, once the attempt in progress has ended. Resolves to whether it was open. */
  async suspend(): Promise<boolean> {
    const connection = await this.#link.open().catch(() => undefined);
    this.#link.drop(connection, new Error("the connection was closed"));
    return connection !== undefined;
  }

  /** Reconnects if the connection ended while it was not needed. */
  resume(): void {
    this.#link.wake();
  }

  /** Detects a silently dropped connection, on which nothing else is ever sent. */
  ping(): void {
    const connection = this.#link.current;
    if (connection === undefined || connection === this.#pinged) return;
    const { clock, connectTimeoutMs } = this.#settings;
    this.#pinged = connection;
    void withTimeout(
      clock,
      connectTimeoutMs,
      connection.send(["ping"]),
      () => new RedisOutcomeUnknownError("no reply to PING"),
    )
      .catch((error: unknown) => {
        if (replyCode(error) === undefined) this.#link.drop(connection, error as Error);
      })
      .finally(() => {
        if (this.#pinged === connection) this.#pinged = undefined;
      });
  }

  /** Moves to a new connection if that responds before the unanswered `ping` does. */
  replaceIfSilent(): void {
    const suspect = this.#pinged;
    if (suspect !== undefined) void this.#link.replace(() => this.#pinged === suspect);
  }

  /** Moves to a new connection without a gap, in which the server would take this process for crashed. */
  reconnect(): void {
    void this.#link.replace(() => true);
  }

  close(): void {
    this.#link.close();
  }
}
