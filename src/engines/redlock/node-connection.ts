/** The connection to one node: sends commands, notices when the node is silent, and opens the connection anew when it breaks. */
import type { Clock } from "../../runtime/clock.ts";
import type { Command, Connection } from "../../clients/redis/connection.ts";
import { RedisOutcomeUnknownError, RedisReplyError, translate } from "../../clients/redis/errors.ts";
import type { Timeouts } from "../../runtime/timeouts.ts";
import { Link } from "../../clients/redis/link.ts";
import type { Script } from "../../clients/redis/script.ts";

export interface NodeConnectionOptions {
  readonly clock: Clock;
  readonly inFlight: Timeouts;
  /** A connection without any reply for so long, while something was asked, is given up. */
  readonly patienceMs: number;
  /** Never to appear in an error. */
  readonly secrets: readonly string[];
  readonly open: () => Connection;
  /** Called with each new connection before it is used. */
  readonly prepare: (connection: Connection) => Promise<void>;
  /** A connection was made or lost. */
  readonly changed: () => void;
}

/** A command that was sent. */
interface Asked {
  readonly connection: Connection;
  readonly sentMs: number;
  answered: boolean;
  waiting: ReturnType<Timeouts["add"]> | undefined;
}

/** For connecting, logging in and the first look. */
const OPEN_TIMEOUT_MS = 5_000;
const LOGIN_REFUSED = /^(WRONGPASS|NOAUTH|NOPERM|ERR (invalid password|Client sent AUTH|AUTH |invalid DB|DB index))/i;

export class NodeConnection {
  readonly #options: NodeConnectionOptions;
  readonly #link: Link;
  #heardAtMs = -Infinity;
  /** When the latest of the answered commands was sent. */
  #answeredUpToMs = -Infinity;

  constructor(options: NodeConnectionOptions) {
    this.#options = options;
    const { clock, open, patienceMs } = options;
    this.#link = new Link({
      clock,
      openTimeoutMs: Math.max(patienceMs, OPEN_TIMEOUT_MS),
      open,
      prepare: (connection) => this.#prepare(connection),
    });
  }

  get isOpen(): boolean {
    return this.#link.current !== undefined;
  }

  /** When the node answered last, on our monotonic clock. */
  get heardAtMs(): number {
    return this.#heardAtMs;
  }

  /** Why there is no connection. */
  get lastError(): string {
    const error = this.#link.lastError;
    return error === undefined ? "not connected" : translate(error, this.#options.secrets).message;
  }

  /** Why the server does not let us in, when it is there and says so; undefined otherwise. */
  get refusal(): string | undefined {
    if (this.isOpen || this.#link.lastError === undefined) return undefined;
    const error = translate(this.#link.lastError, this.#options.secrets);
    return error instanceof RedisReplyError && LOGIN_REFUSED.test(error.message) ? error.message : undefined;
  }

  /** One attempt to connect. */
  async open(): Promise<void> {
    await this.#link.open();
  }

  /** Gives the present connection up; another is opened. */
  reopen(why: string): void {
    this.#link.drop(this.#link.current, new RedisOutcomeUnknownError(why));
    this.#options.changed();
  }

  close(): void {
    this.#link.close();
  }

  /**
   * Sends a command; `read` makes the result of the reply, and is told when the command was sent. A node that has forgotten `script`
   * is sent it in full. Rejects when there is no connection, when the node answers with an error, or when the connection is given up.
   */
  send<T>(command: Command, read: (reply: unknown, sentMs: number) => T, script?: Script): Promise<T> {
    const connection = this.#link.current;
    if (connection === undefined) return Promise.reject(new RedisOutcomeUnknownError(this.lastError));
    const { clock, inFlight, patienceMs, secrets } = this.#options;
    const sentMs = clock.monotonicMs();
    const sent = connection.send(command);
    const asked: Asked = { connection, sentMs, answered: false, waiting: undefined };
    asked.waiting = inFlight.add(patienceMs, () => this.#overdue(asked), sentMs);
    return sent.then(
      (reply) => {
        this.#answered(asked);
        return read(reply, sentMs);
      },
      (error: unknown) => {
        this.#answered(asked);
        const translated = translate(error, secrets);
        if (script === undefined || !isNoScript(translated)) throw translated;
        return this.send(["eval", script.source, ...command.slice(2)], read);
      },
    );
  }

  async #prepare(connection: Connection): Promise<void> {
    const { prepare, changed } = this.#options;
    connection.onEnd(() => queueMicrotask(changed));
    await prepare(connection);
    this.#heardAtMs = this.#options.clock.monotonicMs();
    // Told once the link hands the connection out, which is a little later.
    this.#link.whenOpen(changed);
  }

  #answered(asked: Asked): void {
    asked.answered = true;
    if (asked.waiting !== undefined) this.#options.inFlight.remove(asked.waiting);
    this.#heardAtMs = this.#options.clock.monotonicMs();
    this.#answeredUpToMs = Math.max(this.#answeredUpToMs, asked.sentMs);
  }

  /**
   * A command has waited long for its reply. A node with much to do answers others meanwhile, and this one in its turn: replies come
   * in order. So the connection is given up only when nothing at all was heard, or when a later command was answered.
   */
  #overdue(asked: Asked): void {
    const { clock, inFlight, patienceMs, changed } = this.#options;
    // After a blocked event loop the reply may be here, unread: it gets one turn.
    clock.after(0, () => {
      if (asked.answered) return;
      const quietMs = clock.monotonicMs() - Math.max(this.#heardAtMs, asked.sentMs);
      if (quietMs < patienceMs && this.#answeredUpToMs <= asked.sentMs) {
        asked.waiting = inFlight.add(Math.ceil(patienceMs - quietMs), () => this.#overdue(asked));
        return;
      }
      this.#link.drop(asked.connection, new RedisOutcomeUnknownError(`no answer for ${patienceMs} ms`));
      changed();
    });
  }
}

function isNoScript(error: unknown): boolean {
  return error instanceof RedisReplyError && error.code === "NOSCRIPT";
}
