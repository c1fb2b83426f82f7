/** The lock file as a lease store. Each operation runs in a write transaction. */
import { resolve } from "node:path";
import type { AcceptedRisks } from "../../config/accept.ts";
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { type Instant, setImmediate, yieldToEventLoop } from "../../runtime/clock.ts";
import type { InspectOptions, OpenOptions, Queue, Traits } from "../../core/contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import type { Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "../../core/contract/lease-store.ts";
import { JOB_RECORD_PREFIX } from "../../core/contract/markers.ts";
import { BEFORE_ALL_NAMES, Connection, type StoreOptions } from "./connection.ts";
import { refuseMovedPath } from "./moved-path.ts";
import { NameQueue } from "./name-queue.ts";
import type { Priority } from "./transactions.ts";

const TRAITS: Traits = {
  engine: "sqlite",
  fair: true,
  shared: true,
  limits: true,
  weights: true,
  steal: true,
  minHold: true,
  handOver: true,
  lease: "lease",
  wakeups: "push",
  scope: "machine",
  survivesRestart: true,
  survivesFailover: false,
  survivesClockJump: true,
};

const MAX_BACKLOG = 100_000;
const DELETED: Answer = { state: "gone", reason: "deleted" };

export class SqliteStore implements LeaseStore {
  readonly traits: Traits;
  #options: StoreOptions;
  #events: StoreEvents | undefined;
  #connection: Connection | undefined;
  #opening: Promise<Connection> | undefined;
  /** This store's requests in a deleted or replaced file, and the closing of its connection. */
  #lost: Connection["requests"] = new Map();
  #lostClosed: Promise<void> = Promise.resolve();

  constructor(options: StoreOptions) {
    this.traits = withTriggerPoll(TRAITS, options.triggerPollMs);
    this.#options = options;
  }

  async open(events: StoreEvents, options?: OpenOptions): Promise<void> {
    refuseMovedPath(this.#options.path, this.#options.accepted);
    // The file is opened again if it is deleted, and the working directory may have changed by then.
    this.#options = { ...this.#options, ...options, path: resolve(this.#options.path) };
    this.#events = events;
    await this.#open();
  }

  request(request: LeaseRequest): Promise<Answer> {
    if ((this.#connection?.backlog ?? 0) >= MAX_BACKLOG) {
      const message = `at most ${MAX_BACKLOG} operations can wait for the lock file. Limit the number of concurrent requests.`;
      return Promise.reject(new EngineUnavailableError(message));
    }
    const answer = this.#write((connection, now) => new NameQueue(connection, request.name, now).request(request));
    const isRecord = request.minHoldMs > 0 && request.name.startsWith(JOB_RECORD_PREFIX);
    return isRecord ? this.#flushed(answer) : answer;
  }

  /** A job would run again if a power failure lost its record. */
  async #flushed(committing: Promise<Answer>): Promise<Answer> {
    const answer = await committing;
    await this.#connection?.flush();
    return answer;
  }

  async renew(renewals: readonly Renewal[]): Promise<readonly Answer[]> {
    this.#connection?.checkFile();
    const isLost = ({ requestId }: Renewal): boolean => this.#lost.has(requestId);
    // Holders must learn of the loss before the connection to the lost file closes.
    if (renewals.every(isLost)) return renewals.map(() => DELETED);
    return await this.#write(
      (connection, now) => {
        const queues = new Map<string, NameQueue>();
        return renewals.map((renewal) => {
          if (isLost(renewal)) return DELETED;
          const queue = queues.get(renewal.name) ?? new NameQueue(connection, renewal.name, now);
          queues.set(renewal.name, queue);
          return queue.renew(renewal);
        });
      },
      renewals[0]?.isWaiting ? "normal" : "renewal",
      renewals.length,
    );
  }

  release(name: string, requestId: string, token: bigint): Promise<void> {
    return this.#leave(name, requestId, (queue) => queue.release(requestId, token));
  }

  withdraw(name: string, requestId: string): Promise<void> {
    return this.#leave(name, requestId, (queue) => queue.withdraw(requestId));
  }

  async #leave(name: string, requestId: string, work: (queue: NameQueue) => void): Promise<void> {
    // The file has none of our requests, and registering would fail on a full disk.
    if (this.#connection?.isRegistered === false || this.#lost.has(requestId)) return;
    try {
      await this.#write((connection, now) => {
        work(new NameQueue(connection, name, now));
        connection.leaveIfIdle();
      }, "release");
    } catch (error) {
      // The file cannot be written, but this process is about to exit, which releases its locks.
      if (this.#options.endsWithProcess !== true) throw error;
      if (this.#connection !== undefined) this.#connection.endsAsCrash = true;
    }
  }

  inspect(name: string, options?: InspectOptions): Promise<Queue> {
    return this.#write((connection, now) =>
      new NameQueue(connection, name, now).inspect(options?.holdersOnly === true),
    );
  }

  evict(name: string, token: bigint, graceMs = 0): Promise<boolean> {
    return this.#write((connection, now) => new NameQueue(connection, name, now).evict(token, graceMs));
  }

  handOver(name: string, requestId: string, token: bigint, ttlMs: number): Promise<boolean> {
    return this.#write((connection, now) => new NameQueue(connection, name, now).handOver(requestId, token, ttlMs));
  }

  takeOver(request: LeaseRequest, token: bigint): Promise<Answer> {
    return this.#write((connection, now) => new NameQueue(connection, request.name, now).takeOver(request, token));
  }

  async *names(prefix: string): AsyncIterable<string> {
    const from = prefix === "" ? BEFORE_ALL_NAMES : Buffer.from(prefix);
    // No byte of UTF-8 is 0xff.
    const below = Buffer.concat([Buffer.from(prefix), Buffer.from([0xff])]);
    for (let after: Uint8Array | string = BEFORE_ALL_NAMES; ;) {
      this.#connection?.checkFile();
      const page = (await this.#open()).read("names", after, from, below) as { name: Uint8Array }[];
      for (const { name } of page) yield Buffer.from(name).toString();
      const last = page.at(-1);
      if (last === undefined) break;
      after = last.name;
    }
    // These reads are synchronous and bypass `Transactions`, so a loop of them would never let renewals run.
    await yieldToEventLoop();
  }

  /** @internal */
  get accepted(): AcceptedRisks | undefined {
    return this.#options.accepted;
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor/index.ts")).diagnose(this.#options);
  }

  async close(): Promise<void> {
    this.#events = undefined;
    this.#connection = undefined;
    const connection = await this.#opening?.catch(() => undefined);
    await connection?.close();
    await this.#lostClosed;
  }

  #write<T>(work: (connection: Connection, now: Instant) => T, priority?: Priority, size?: number): Promise<T> {
    this.#connection?.checkFile();
    const connection = this.#connection;
    // Not awaited, so the common case needs no extra turn.
    if (connection !== undefined) return connection.write((now) => work(connection, now), priority, size);
    return this.#open().then((opened) => opened.write((now) => work(opened, now), priority, size));
  }

  /** Returns the connection, and opens a new one if the file was lost. */
  #open(): Promise<Connection> {
    this.#opening ??= this.#lostClosed
      .then(() => {
        if (this.#events === undefined) throw new EngineUnavailableError("the lock file is not open");
        return Connection.open(this.#options, this.#events, () => this.#fileLost());
      })
      .then(
        (connection) => {
          this.#connection = connection;
          return connection;
        },
        (error: unknown) => {
          this.#opening = undefined;
          throw error;
        },
      );
    return this.#opening;
  }

  /** Locks in the lost file no longer exclude other processes. Each request renews and learns of its loss. */
  #fileLost(): void {
    const connection = this.#connection;
    if (connection === undefined) return;
    this.#connection = undefined;
    this.#opening = undefined;
    this.#lost = connection.requests;
    this.#events?.checkAll();
    this.#lostClosed = new Promise((resolve) => setImmediate(resolve))
      .then(() => connection.close())
      // Some may have been granted in the lost file until now.
      .then(() => this.#events?.checkAll());
  }
}
