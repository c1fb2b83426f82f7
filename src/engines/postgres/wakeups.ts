/** Keeps one connection of the pool subscribed to this client's channel while the client holds or awaits a lock. */
import { readFileSync } from "node:fs";
import type { Lease } from "../../core/contract/engine.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { type Clock, sleep } from "../../runtime/clock.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import type { Connection } from "./connection.ts";
import { codeOf } from "./errors.ts";

const ANNOUNCE = readFileSync(new URL("./queries/announce.sql", import.meta.url), "utf8").replaceAll(/^--.*\s+/gm, "");
const FIRST_RETRY_MS = 100;
const MAX_RETRY_MS = 2_000;
/** A listening connection that was unused for this long is tested, because a dropped one is merely silent. */
const VERIFY_AFTER_MS = 4_000;

export interface ListenerSettings {
  readonly clock: Clock;
  /** Runs `task` on `preferred` if the pool still has it, otherwise on any connection. */
  withConnection(task: (connection: Connection) => Promise<void>, preferred: Connection | undefined): Promise<unknown>;
  /** Whether the client holds or awaits a lock. */
  isNeeded(): boolean;
  /** An empty token tells the request to check its state. `lease`: see `StoreEvents.granted`. */
  wake(requestId: string, token: string, lease?: Lease): void;
  /** The subscription was interrupted, so notifications may have been lost. */
  resumed(): void;
}

export class WakeupListener {
  readonly channel: string;
  readonly #settings: ListenerSettings;
  #connection: Connection | undefined;
  #usedAtMs = -Infinity;
  #isRestoring = false;
  /** Aborts when the server responds while the subscription is missing. */
  #serverResponded: AbortController | undefined;

  constructor(settings: ListenerSettings) {
    this.#settings = settings;
    this.channel = newChannel(settings.clock);
  }

  async subscribe(connection: Connection): Promise<void> {
    const script = connection === this.#connection ? undefined : ANNOUNCE.replaceAll("$1", `'${this.channel}'`);
    await connection.listen(this.channel, this.#notified, script).catch((error: unknown) => {
      // Without permission for advisory locks, this client's waiters are never dropped.
      if (codeOf(error) !== "42501") throw error;
      return connection.listen(this.channel, this.#notified);
    });
    this.#usedAtMs = this.#settings.clock.monotonicMs();
    if (connection === this.#connection) return;
    this.#connection = connection;
    connection.onEnd(() => {
      if (this.#connection !== connection) return;
      this.#connection = undefined;
      this.ensure();
    });
    this.#settings.resumed();
  }

  uses(connection: Connection): boolean {
    return connection === this.#connection;
  }

  /** Records that `connection` has responded. */
  noteReply(connection: Connection): void {
    if (connection === this.#connection) this.#usedAtMs = this.#settings.clock.monotonicMs();
    else if (this.#connection === undefined) this.#serverResponded?.abort();
  }

  /** Restores or tests the subscription in the background, if necessary. */
  ensure(): void {
    if (!this.#isRestoring && this.#needsAttention()) void this.#restore();
  }

  readonly #notified = (payload: string): void => {
    // Any role can send a notification.
    const [, requestId, token = ""] = /^(\S+)(?: (\d+))?$/.exec(payload) ?? [];
    if (requestId !== undefined) this.#settings.wake(requestId, token);
  };

  #needsAttention(): boolean {
    const isFresh = this.#settings.clock.monotonicMs() - this.#usedAtMs < VERIFY_AFTER_MS;
    return (this.#connection === undefined || !isFresh) && this.#settings.isNeeded();
  }

  async #restore(): Promise<void> {
    const { clock } = this.#settings;
    const backoff = new Backoff(clock, FIRST_RETRY_MS, MAX_RETRY_MS);
    this.#isRestoring = true;
    while (this.#needsAttention()) {
      await this.#settings.withConnection((connection) => this.subscribe(connection), this.#connection).catch(() => {});
      await this.#pause(backoff.next());
    }
    this.#isRestoring = false;
  }

  /** Ends early after an outage, because requests queue again then, and would not learn of their grants. */
  async #pause(delayMs: number): Promise<void> {
    const { clock } = this.#settings;
    const { signal } = (this.#serverResponded = new AbortController());
    await sleep(clock, Math.min(delayMs, FIRST_RETRY_MS));
    if (delayMs > FIRST_RETRY_MS) await sleep(clock, delayMs - FIRST_RETRY_MS, signal).catch(() => {});
  }
}

function newChannel(clock: Clock): string {
  return `holdfast_${Buffer.from(clock.randomBytes(12)).toString("hex")}`;
}

/** Whether notifications pass through a pooler. They do in session mode, but not in transaction mode. */
export async function probeNotifications(
  clock: Clock,
  listener: Connection,
  sender: Connection,
  timeoutMs: number,
): Promise<boolean> {
  // A LISTEN would stay behind in a shared session, so sharing is ruled out first, as far as it can be observed.
  const backends: (string | null)[] = [];
  for (const each of [listener, sender, sender, listener])
    backends.push(await each.run("SELECT pg_backend_pid()::text AS answer"));
  if (backends[0] === backends[1] || backends[1] !== backends[2] || backends[0] !== backends[3]) return false;

  const channel = newChannel(clock);
  const arrival = Promise.withResolvers<boolean>();
  await listener.listen(channel, () => arrival.resolve(true));
  await sender.runScript(`NOTIFY ${channel}`);
  const timer = startTimeout(clock, timeoutMs, () => arrival.resolve(false));
  const hasArrived = await arrival.promise;
  timer.cancel();
  await listener.runScript(`UNLISTEN ${channel}`);
  return hasArrived;
}
