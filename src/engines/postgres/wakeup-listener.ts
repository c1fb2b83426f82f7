/** The connection on which this process hears of its grants. It renews leases as well: one connection for both. */
import { Backoff } from "../../runtime/backoff.ts";
import type { Clock } from "../../runtime/clock.ts";
import type { Connection } from "./connection.ts";

const FIRST_RETRY_MS = 100;
const LONGEST_RETRY_MS = 2_000;
const PROBE = "probe";

export interface ListenerSettings {
  readonly clock: Clock;
  /** Makes a connection that is ready for use. */
  connect(): Promise<Connection>;
  /** Notifies `channel` through another connection. */
  notify(channel: string, payload: string): Promise<unknown>;
  /** A notification for a request: granted with a token, or, without one, to be looked at. */
  heard(requestId: string, token: string): void;
  /** The connection had ended, and we listen again: notifications may have been lost. */
  resumed(): void;
}

export class WakeupListener {
  readonly #settings: ListenerSettings;
  readonly #ownChannel: string;
  #probed: (() => void) | undefined;
  #worksThrough = false;
  #isClosed = false;

  constructor(settings: ListenerSettings) {
    this.#settings = settings;
    this.#ownChannel = `holdfast_${Buffer.from(settings.clock.randomBytes(12)).toString("hex")}`;
  }

  /** Where others can notify this process; null when notifications do not arrive. */
  get channel(): string | null {
    return this.#worksThrough ? this.#ownChannel : null;
  }

  /** Makes a connection that listens. `reconnect` is called when it has ended, until it resolves. */
  async connect(reconnect: () => Promise<void>): Promise<Connection> {
    const connection = await this.#settings.connect();
    try {
      await connection.listen(this.#ownChannel, (payload) => this.#heard(payload));
    } catch (error) {
      // A pooler may be there while its server is not: what was opened has to be given up.
      connection.destroy();
      throw error;
    }
    connection.onEnd(() => this.#reconnect(reconnect));
    return connection;
  }

  /**
   * Finds out whether notifications arrive: a pooler takes LISTEN and forgets it. One of our own that arrives later than `patienceMs` still
   * counts, from then on.
   */
  async probe(patienceMs: number): Promise<void> {
    const heard = new Promise<void>((resolve) => {
      const timer = this.#settings.clock.after(patienceMs, resolve);
      this.#probed = () => {
        timer.cancel();
        resolve();
      };
    });
    // An idle connection keeps no process alive, so a program that has nothing else to do would end here.
    const alive = this.#settings.clock.stayAlive();
    try {
      await this.#settings.notify(this.#ownChannel, PROBE);
      await heard;
    } finally {
      alive.cancel();
    }
  }

  close(): void {
    this.#isClosed = true;
  }

  #heard(payload: string): void {
    if (payload === PROBE) {
      this.#worksThrough = true;
      this.#probed?.();
      return;
    }
    const [requestId = "", token = ""] = payload.split(" ");
    this.#settings.heard(requestId, token);
  }

  #reconnect(reconnect: () => Promise<void>): void {
    const { clock } = this.#settings;
    const backoff = new Backoff(clock, FIRST_RETRY_MS, LONGEST_RETRY_MS);
    const attempt = (): void => {
      if (this.#isClosed) return;
      reconnect().then(
        () => this.#settings.resumed(),
        () => clock.after(backoff.next(), attempt),
      );
    };
    clock.after(backoff.next(), attempt);
  }
}
