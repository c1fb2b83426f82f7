/** The lease store in PostgreSQL: each verb of the queue is a call of one procedure (sql/). */
import type { Clock } from "../../runtime/clock.ts";
import type { Client, Queue, QueueEntry, Traits } from "../../core/contract/engine.ts";
import { ConfigError, type LossReason } from "../../runtime/errors.ts";
import { type Finding, heed } from "../../core/diagnostics/finding.ts";
import { GrantPoller } from "../../core/lease/grant-poller.ts";
import type { Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "../../core/contract/lease-store.ts";
import { Sweeper } from "../../core/lease/sweeper.ts";
import { CommandQueue, type QueueSettings, type Reply } from "./command-queue.ts";
import { CommandQueues } from "./command-queues.ts";
import { type Connection, connectsWithinMs, type Driver } from "./connection.ts";
import { asHoldfastError } from "./failure.ts";
import { createSchema } from "./schema.ts";
import { prepareSession, readServer, type ServerInfo } from "./server-info.ts";
import { bytes, Statements } from "./statements.ts";
import { RecentReleases } from "./recent-releases.ts";
import { WakeupListener } from "./wakeup-listener.ts";

export interface StoreSettings {
  readonly clock: Clock;
  readonly driver: Driver;
  readonly schema: string;
  readonly migrate: boolean;
  readonly connections: number;
  readonly commandTimeoutMs: number;
  readonly rememberMs: number;
}

/** `integer` has no infinity: readers, who know no limit, have the largest one. */
const NO_LIMIT = 2_147_483_647;
const NAMES_PAGE = 500;
/** Behind a pooler a notification that has not arrived after so long will hardly do so. */
const POOLED_PROBE_MS = 500;

type StateReply =
  | { readonly state: "held"; readonly token: string }
  | { readonly state: "pending"; readonly recheckMs: number | null; readonly holder: string | null }
  | { readonly state: "busy"; readonly holder: string | null }
  | { readonly state: "gone"; readonly reason: LossReason };

interface QueueRow {
  readonly shared: boolean;
  readonly maxHolders: number;
  readonly token: string | null;
  readonly details: string;
  readonly sinceMs: number;
  readonly remainingMs: number;
  readonly isReleased: boolean;
}

interface Details {
  readonly client: Client;
  readonly value?: string;
}

export class PostgresStore implements LeaseStore {
  readonly #settings: StoreSettings;
  readonly #statements: Statements;
  readonly #queues: CommandQueues;
  /** Renewals have a connection of their own, so that they never wait behind a lock. Notifications arrive there too. */
  readonly #renewals: CommandQueue;
  readonly #listener: WakeupListener;
  readonly #poller: GrantPoller;
  readonly #sweeper: Sweeper;
  readonly #recentReleases: RecentReleases;
  #server: ServerInfo | undefined;
  #events: StoreEvents | undefined;
  #latestDetails: { readonly client: Client; readonly text: string } | undefined;

  constructor(settings: StoreSettings) {
    const { clock, commandTimeoutMs, rememberMs } = settings;
    this.#settings = settings;
    this.#statements = new Statements(settings.schema);
    this.#listener = new WakeupListener({
      clock,
      connect: () => this.#connect(),
      notify: (channel, payload) => this.#ask("", this.#statements.notify, [channel, payload]),
      heard: (requestId, token) => this.#granted(requestId, token),
      resumed: () => this.#resumed(),
    });
    const queueSettings: Omit<QueueSettings, "handOver"> = {
      clock,
      commandTimeoutMs,
      connect: () => this.#connect(),
      createSchema: (connection) => this.#createSchema(connection),
      mayPrepare: () => this.#server?.isPooled === false,
      channel: () => this.#listener.channel,
      replied: (reply) => this.#replied(reply),
    };
    this.#queues = new CommandQueues(queueSettings, settings.driver.singleSession ? 1 : settings.connections);
    this.#renewals = new CommandQueue({
      ...queueSettings,
      connect: () => this.#listener.connect(() => this.#renewals.connect()),
      handOver: () => false,
    });
    this.#poller = new GrantPoller(clock, (requestIds) =>
      this.#ask("", this.#statements.granted, [`{${requestIds.join(",")}}`]),
    );
    this.#recentReleases = new RecentReleases(clock);
    this.#sweeper = new Sweeper(clock, rememberMs, async (after) => {
      const { last } = await this.#ask<{ last: string | null }>("", this.#statements.sweep, [
        `\\x${after}`,
        String(rememberMs),
      ]);
      return last;
    });
  }

  get traits(): Traits {
    return {
      engine: "postgres",
      fair: true,
      shared: true,
      limits: true,
      steal: true,
      minHold: true,
      handOver: true,
      lease: "lease",
      wakeups: this.#events !== undefined && this.#listener.channel === null ? "recheck" : "push",
      scope: this.#settings.driver.singleSession ? "process" : "network",
      survivesRestart: true,
      survivesFailover: false,
      survivesClockJump: false,
    };
  }

  async open(events: StoreEvents): Promise<void> {
    try {
      await this.#renewals.connect();
      await this.#listener.probe(this.#server?.isDirect === true ? this.#settings.commandTimeoutMs : POOLED_PROBE_MS);
    } catch (error) {
      await this.close();
      throw asHoldfastError(error);
    }
    this.#events = events;
    this.#sweeper.start();
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor.ts")).diagnose(this.#settings);
  }

  async request(request: LeaseRequest): Promise<Answer> {
    const { name, requestId, mode, limit, ttlMs, pendingTtlMs, minHoldMs, wait, steal } = request;
    const values = [
      bytes(name),
      requestId,
      String(mode === "shared"),
      String(mode === "exclusive" ? 1 : Math.min(limit, NO_LIMIT)),
      String(Math.ceil(ttlMs)),
      String(Math.ceil(pendingTtlMs)),
      String(Math.ceil(minHoldMs)),
      String(wait),
      String(steal),
      this.#detailsOf(request),
    ];
    const reply = await this.#ask<StateReply>(name, this.#statements.request, values);
    return this.#answer(reply, request);
  }

  async renew(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    return await Promise.all(
      renewals.map(async (renewal) => {
        const { name, requestId, ttlMs, pendingTtlMs } = renewal;
        const values = [bytes(name), requestId, String(Math.ceil(ttlMs)), String(Math.ceil(pendingTtlMs))];
        const reply = await new Promise<StateReply>((resolve, reject) => {
          const settle = { resolve: resolve as (answer: unknown) => void, reject };
          this.#renewals.add({ statement: this.#statements.renew, lockName: name, values, ...settle });
        });
        return this.#answer(reply, renewal);
      }),
    );
  }

  async release(name: string, requestId: string): Promise<void> {
    this.#poller.remove(requestId);
    await this.#leave(name, requestId, true);
    this.#recentReleases.add(name, requestId);
  }

  async withdraw(name: string, requestId: string): Promise<void> {
    this.#poller.remove(requestId);
    await this.#leave(name, requestId, false);
  }

  async inspect(name: string): Promise<Queue> {
    const rows = await this.#ask<readonly QueueRow[]>(name, this.#statements.inspect, [bytes(name)]);
    return rows.map(entryOf);
  }

  async *names(prefix: string): AsyncIterable<string> {
    for (let from = bytes(prefix); ;) {
      const page = await this.#ask<readonly string[]>("", this.#statements.names, [
        from,
        bytes(prefix),
        String(NAMES_PAGE),
      ]);
      for (const name of page) yield Buffer.from(name, "hex").toString();
      if (page.length < NAMES_PAGE) return;
      from = `\\x${page.at(-1)}00`;
    }
  }

  async evict(name: string, token: bigint, graceMs = 0): Promise<boolean> {
    const channel = this.#listener.channel;
    const reply = await this.#ask<{ evicted: boolean }>(name, this.#statements.evict, [
      bytes(name),
      String(token),
      String(Math.ceil(graceMs)),
      channel,
    ]);
    return reply.evicted;
  }

  async takeOver(request: LeaseRequest, token: bigint): Promise<Answer> {
    const { name, requestId, ttlMs, minHoldMs } = request;
    const reply = await this.#ask<StateReply>(name, this.#statements.takeOver, [
      bytes(name),
      String(token),
      requestId,
      String(Math.ceil(ttlMs)),
      String(Math.ceil(minHoldMs)),
      this.#detailsOf(request),
      this.#listener.channel,
    ]);
    return this.#answer(reply, request);
  }

  async close(): Promise<void> {
    this.#sweeper.stop();
    this.#poller.stop();
    this.#listener.close();
    this.#renewals.close();
    this.#queues.close();
  }

  #ask<T>(lockName: string, statement: Statements[keyof Statements], values: readonly (string | null)[]): Promise<T> {
    return this.#queues.send<T>({ statement, lockName, values });
  }

  async #leave(name: string, requestId: string, keepMinHold: boolean): Promise<void> {
    await this.#ask(name, this.#statements.release, [bytes(name), requestId, String(keepMinHold)]);
  }

  #answer(reply: StateReply, { requestId, ttlMs, pendingTtlMs }: Renewal): Answer {
    if (reply.state === "pending") {
      if (this.#listener.channel === null) this.#poller.add(requestId);
      const { recheckMs, holder } = reply;
      return { state: "pending", ttlMs: pendingTtlMs, recheckMs, holder: clientOf(holder) };
    }
    this.#poller.remove(requestId);
    if (reply.state === "busy") return { state: "busy", holder: clientOf(reply.holder) };
    return reply.state === "held" ? { state: "held", token: BigInt(reply.token), ttlMs } : reply;
  }

  #replied({ granted = [] }: Reply): void {
    for (const [requestId, token] of granted) this.#granted(requestId, token);
  }

  /** Somebody granted the request, or, without a token, ended it. */
  #granted(requestId: string, token: string): void {
    this.#poller.remove(requestId);
    if (token === "") this.#events?.check(requestId);
    else this.#events?.granted(requestId, BigInt(token));
  }

  /** The server or the connection was away: grants may have been told to nobody, and the last releases forgotten. */
  #resumed(): void {
    for (const { name, requestId } of this.#recentReleases.takeAll()) this.release(name, requestId).catch(() => {});
    this.#events?.checkAll();
  }

  async #connect(): Promise<Connection> {
    const { clock, driver, schema, commandTimeoutMs } = this.#settings;
    const withinMs = connectsWithinMs(commandTimeoutMs);
    const connection = await driver.connect(withinMs);
    const late = clock.after(withinMs, () => connection.destroy());
    try {
      if (this.#server === undefined) {
        const server = await readServer(connection, schema);
        // Whoever runs PGlite knows how it writes.
        const heeded = server.findings.filter(({ verdict }) => verdict === "broken" || !driver.singleSession);
        heed(heeded, "HOLDFAST_UNSAFE_SERVER");
        if (!server.hasSchema) await this.#createSchema(connection);
        this.#server = server;
      }
      if (!this.#server.isPooled && !driver.singleSession) await prepareSession(connection, commandTimeoutMs);
      return connection;
    } catch (error) {
      connection.destroy();
      throw error;
    } finally {
      late.cancel();
    }
  }

  async #createSchema(connection: Connection): Promise<void> {
    const { schema, migrate } = this.#settings;
    if (!migrate) {
      throw new ConfigError("the tables of Holdfast are missing in this database; `holdfast sql postgres` prints them");
    }
    await createSchema(connection, schema);
  }

  /** Who asks, and what the request publishes. All requests of a manager come from one client: its text is made once. */
  #detailsOf({ client, value }: LeaseRequest): string {
    if (value !== undefined) return bytes(JSON.stringify({ client, value }));
    if (this.#latestDetails?.client !== client) {
      this.#latestDetails = { client, text: bytes(JSON.stringify({ client })) };
    }
    return this.#latestDetails.text;
  }
}

/** `details`: as hexadecimal digits. */
function clientOf(details: string | null): Client | undefined {
  return details === null ? undefined : (JSON.parse(Buffer.from(details, "hex").toString()) as Details).client;
}

function entryOf(row: QueueRow): QueueEntry {
  const { client, value } = JSON.parse(Buffer.from(row.details, "hex").toString()) as Details;
  return {
    mode: row.shared ? "shared" : "exclusive",
    limit: row.maxHolders === NO_LIMIT ? Infinity : row.maxHolders,
    token: row.token === null ? null : BigInt(row.token),
    client,
    sinceMs: row.sinceMs,
    remainingMs: row.remainingMs,
    isReleased: row.isReleased,
    ...(value === undefined ? {} : { value }),
  };
}
