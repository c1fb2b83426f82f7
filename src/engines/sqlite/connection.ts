/** One open connection to the lock file: its write transactions, its presence, and its wake-ups. */
import type { SQLInputValue } from "node:sqlite";
import type { AcceptedRisks } from "../../config/accept.ts";
import { instant, type Clock, type Instant } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { StoreEvents } from "../../core/contract/lease-store.ts";
import { flushLog, isInPlace, type LockFile, openLockFile } from "./lock-file.ts";
import { Lifetimes } from "./lifetimes.ts";
import { bootId, lacksBootId, randomId } from "./machine.ts";
import { Observations } from "./observations.ts";
import { Peers } from "./peers.ts";
import { type OwnPresence, PresenceFolder } from "./presence.ts";
import { pidSpace, type ProcessGroup } from "../../platform/process-group.ts";
import { QueueFront } from "./queue-front.ts";
import { engineError, isLogMissing } from "./errors.ts";
import { Statements } from "./statements.ts";
import { type Priority, Transactions } from "./transactions.ts";
import { Wakeups } from "./wakeups.ts";

/** An exiting process's files are closed in no defined order, so its presence lock may briefly outlive its socket. */
const CRASH_CHECK_DELAYS_MS = [0, 5, 30, 150];
const IDENTIFY_EVERY_MS = 500;
/** An attempt fails only if another process sweeps the new presence file before it is locked. */
const MAX_PRESENCE_ATTEMPTS = 10;
const NAMES_PER_SWEEP = 32;
/** Other clients delete the row of a connection with another boot id after a week, so an active one rewrites it. */
const REGISTER_EVERY_MS = 60_000;
/** How often a connection without a wake-up socket checks for evictions. */
const POLL_WITHOUT_SOCKET_MS = 25;
/** The fraction of processes that sweep when many connect concurrently. */
const SWEEPING_SHARE = 1 / 16;
/** A string, which SQLite sorts before every blob. Node.js 22 binds an empty blob as null. */
export const BEFORE_ALL_NAMES = "";

export interface StoreOptions {
  readonly path: string;
  readonly clock: Clock;
  readonly triggerPollMs?: number | undefined;
  readonly accepted?: AcceptedRisks | undefined;
  readonly guarded?: ProcessGroup | undefined;
  /** The lock file stays open until the process exits. */
  readonly endsWithProcess?: boolean | undefined;
  /** See `OpenOptions`. */
  readonly holdersLiveOn?: boolean | undefined;
  /** Overrides the boot id, for tests. */
  readonly bootId?: string | undefined;
}

/** The position of one of this connection's requests. It is only a hint, so rows are always checked by request id. */
export interface OwnRequest {
  readonly position: number;
  readonly isHeld: boolean;
}

export class Connection {
  readonly statements: Statements;
  readonly peers: Peers;
  readonly wakeups: Wakeups;
  readonly lifetimes: Lifetimes;
  readonly requests: Map<string, OwnRequest> = new Map();
  /** Called once if the file is deleted or replaced. */
  readonly #fileLost: () => void;
  readonly #clock: Clock;
  readonly #events: StoreEvents;
  readonly #file: LockFile;
  readonly #folder: PresenceFolder;
  readonly #guarded: ProcessGroup | undefined;
  readonly #endsWithProcess: boolean;
  readonly #holdersLiveOn: boolean;
  readonly #transactions: Transactions;
  #presence: OwnPresence | undefined;
  #socket: string | null = null;
  /** A release has failed. The row and the presence file then stay, so that other processes can detect the exit. */
  endsAsCrash: boolean = false;
  #isRegistered = false;
  #registeredWallMs = 0;
  #unsweptHolds = 0;
  #identifiedAtMs = -Infinity;
  #isFileLost = false;
  #closing: Promise<void> | undefined;

  /** `fileLost` is called once if the file is deleted or replaced. Throws `ConfigError` or `EngineUnavailableError`. */
  static async open(options: StoreOptions, events: StoreEvents, fileLost: () => void): Promise<Connection> {
    const file = await openLockFile(options.path, options.clock, options.accepted);
    const connection = new Connection(file, options, events, fileLost);
    try {
      await connection.#enter();
      return connection;
    } catch (error) {
      connection.wakeups.close();
      connection.#presence?.leave();
      connection.statements.close();
      throw engineError(error, file.path);
    }
  }

  private constructor(file: LockFile, options: StoreOptions, events: StoreEvents, fileLost: () => void) {
    const { clock } = options;
    this.#fileLost = fileLost;
    this.#clock = clock;
    this.#events = events;
    this.#file = file;
    this.#folder = new PresenceFolder(file.path);
    this.#guarded = options.guarded;
    this.#endsWithProcess = options.endsWithProcess === true;
    this.#holdersLiveOn = options.holdersLiveOn === true;
    this.statements = new Statements(file.database);
    this.#transactions = new Transactions(file, this.statements, (error) => this.#failure(error));
    this.peers = new Peers(options.bootId ?? bootId(clock), clock, this.#folder, this.statements, (run) =>
      this.#transactions.afterCommit(run),
    );
    const observations = new Observations(this.statements, lacksBootId(clock) ? undefined : this.peers.bootId);
    this.lifetimes = new Lifetimes(observations, this.peers, pidSpace());
    this.wakeups = new Wakeups(clock, this.#folder, this.peers.self, {
      granted: (requestId, token) => this.#wasGranted(requestId, token),
      check: (requestId) => events.check(requestId),
      linkEnded: (peer) => this.#checkForCrash(peer),
    });
  }

  async #enter(): Promise<void> {
    for (let tries = 1; this.#presence === undefined; tries++) {
      if (tries > MAX_PRESENCE_ATTEMPTS)
        throw new EngineUnavailableError(
          `cannot create a presence file: another program keeps deleting or locking files in ${this.#folder.path}`,
        );
      const id = randomId(this.#clock);
      this.#presence = this.#folder.enter(id);
      if (this.#presence !== undefined) this.#socket = await this.wakeups.listen(id);
    }
    // Reports an unusable file early. A process that ends with its locks registers with its first request instead.
    if (!this.#endsWithProcess) await this.write(() => {});
    this.#watchFile();
  }

  /** Runs `work` in a write transaction, with one reading of the clocks after the wait for the write lock. */
  write<T>(work: (now: Instant) => T, priority?: Priority, size?: number): Promise<T> {
    return this.#transactions.run(
      () => {
        const { monoMs, wallMs } = instant(this.#clock);
        const now = { monoMs: Math.floor(monoMs), wallMs: Math.floor(wallMs) };
        if (!this.#isRegistered || Math.abs(now.wallMs - this.#registeredWallMs) > REGISTER_EVERY_MS)
          this.#register(now);
        else if (this.#unsweptHolds >= NAMES_PER_SWEEP / 2) this.#sweepNames(now);
        this.peers.probeSuspects();
        return work(now);
      },
      priority,
      size,
    );
  }

  /** Writes the commits so far to the disk. Unlike `PRAGMA synchronous`, it blocks neither the event loop nor other writers. */
  async flush(): Promise<void> {
    const flushing = flushLog(this.#file);
    this.#clock.pauseDuring?.(flushing);
    await flushing;
  }

  /** Runs a query that needs no write lock. */
  read(statement: string, ...parameters: SQLInputValue[]): unknown[] {
    try {
      return this.statements.get(statement).all(...parameters);
    } catch (error) {
      throw this.#failure(error);
    }
  }

  #failure(error: unknown): unknown {
    // The log was deleted before this connection opened. Staying open would keep its index in use.
    if (isLogMissing(error)) this.#loseFile();
    return engineError(error, this.#file.path);
  }

  /** The number of operations that wait for a transaction. */
  get backlog(): number {
    return this.#transactions.backlog;
  }

  /** A released row stays in the file. Two names are swept for each, so that cleanup keeps up with any rate. */
  leftHoldBehind(): void {
    this.#unsweptHolds++;
  }

  /** Whether this connection has a row in the file. Without one it has no requests there. */
  get isRegistered(): boolean {
    return this.#isRegistered;
  }

  #register(now: Instant): void {
    if (this.#presence === undefined) throw new Error("this connection has no presence file");
    this.peers.register(this.#presence, this.#socket, this.#guarded, this.#holdersLiveOn);
    this.#setRegistered(true);
    this.#registeredWallMs = now.wallMs;
    if (this.#file.writeLock.hadToWait && this.#clock.random() > SWEEPING_SHARE) return;
    this.peers.sweep();
    this.#sweepNames(now);
  }

  #setRegistered(isRegistered: boolean): void {
    const before = this.#isRegistered;
    this.#isRegistered = isRegistered;
    this.#transactions.onRollback(() => (this.#isRegistered = before));
  }

  /** Inside a transaction: records the position of an own request, or undefined if it has left the queue. */
  note(requestId: string, request: OwnRequest | undefined): void {
    const before = this.requests.get(requestId);
    if (before === undefined && request === undefined) return;
    this.#set(requestId, request);
    this.#transactions.onRollback(() => this.#set(requestId, before));
    if (request === undefined || request.isHeld) this.wakeups.watch(requestId, []);
  }

  /** Unregisters within the last release's transaction, which saves an exiting process another one. */
  leaveIfIdle(): void {
    if (!this.#endsWithProcess || this.requests.size > 0) return;
    this.peers.unregister();
    this.#setRegistered(false);
  }

  #set(requestId: string, request: OwnRequest | undefined): void {
    if (request === undefined) this.requests.delete(requestId);
    else this.requests.set(requestId, request);
  }

  /** After the commit, tells a request's connection that it was granted or, without a token, that it must check. */
  wake(peer: number, requestId: string, token?: bigint): void {
    this.#transactions.afterCommit(() => {
      if (peer !== this.peers.self) this.wakeups.send(this.peers.address(peer), requestId, token);
      else if (token === undefined) this.#events.check(requestId);
      else this.#wasGranted(requestId, token);
    });
  }

  #wasGranted(requestId: string, token: bigint): void {
    const request = this.requests.get(requestId);
    if (request !== undefined) {
      this.requests.set(requestId, { ...request, isHeld: true });
      this.wakeups.watch(requestId, []);
    }
    this.#events.granted(requestId, token);
  }

  /** Checks whether the predecessor whose link has closed has crashed. */
  #checkForCrash(peer: number): void {
    for (const delayMs of CRASH_CHECK_DELAYS_MS) {
      this.#clock.after(delayMs, () => {
        const waiting = this.#closing === undefined ? this.wakeups.watchersOf(peer) : [];
        if (waiting.length === 0) return;
        this.peers.suspect(peer);
        for (const requestId of waiting) this.#events.check(requestId);
      });
    }
  }

  /** Removes expired rows of names that are no longer requested. */
  #sweepNames(now: Instant): void {
    const swept = this.statements.get("swept-name").get() as { name: Uint8Array | null } | undefined;
    const after = swept?.name ?? BEFORE_ALL_NAMES;
    const rows = this.statements.get("names-after").all(after, NAMES_PER_SWEEP) as unknown as { name: Uint8Array }[];
    // Additional holders of a name postpone the next sweep, so that the cost per hold stays constant.
    this.#unsweptHolds = 0;
    for (const { name } of rows) {
      this.#unsweptHolds -= Math.max(0, new QueueFront(this, name, now).settleAll().length - 1) / 2;
    }
    this.statements.get("prune-ended-requests").run(now.wallMs);
    this.statements.get("prune-foreign-requests").run();
    const last = rows.length < NAMES_PER_SWEEP ? undefined : rows.at(-1)?.name;
    this.statements.get("set-swept-name").run(last ?? null);
  }

  /**
   * Checks, at most twice a second, that the file and its log are still at their paths. Locks in a deleted or replaced
   * file do not exclude processes that open the new one.
   */
  checkFile(): void {
    if (this.#clock.monotonicMs() - this.#identifiedAtMs >= IDENTIFY_EVERY_MS) this.#identifyFile();
  }

  #identifyFile(): void {
    if (this.#isFileLost) return;
    this.#identifiedAtMs = this.#clock.monotonicMs();
    if (!isInPlace(this.#file)) this.#loseFile();
  }

  #loseFile(): void {
    if (this.#isFileLost) return;
    this.#isFileLost = true;
    this.#fileLost();
  }

  #watchFile(): void {
    this.#clock.after(this.#socket === null ? POLL_WITHOUT_SOCKET_MS : IDENTIFY_EVERY_MS, () => {
      if (this.#closing !== undefined) return;
      // `checkFile` would skip this turn after an operation's check, and double the time until the next one.
      this.#identifyFile();
      if (this.#isFileLost) return;
      if (this.requests.size > 0) this.#checkEvictions();
      this.#watchFile();
    });
  }

  /** An evicted holder must stop within the grace period even if the wake-up is lost. Reading needs no write lock. */
  #checkEvictions(): void {
    try {
      const ended = this.read("ended-requests") as { requestId: string }[];
      for (const { requestId } of ended) if (this.requests.has(requestId)) this.#events.check(requestId);
    } catch {
      // The next renewal reports the problem.
    }
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  #leave(): void {
    // If only the log was deleted, other processes still see our lost requests.
    if (this.#isFileLost) {
      const now = Math.floor(this.#clock.monotonicMs());
      this.statements.get("delete-own-requests").run(this.peers.self, now);
    }
    this.peers.unregister();
  }

  async #close(): Promise<void> {
    try {
      if (this.#isRegistered && !this.endsAsCrash) await this.#transactions.run(() => this.#leave());
    } catch {
      // The file is inaccessible. The rows expire with their leases, and the presence ends with this process.
    } finally {
      await this.wakeups.sent();
      this.wakeups.close();
      if (!this.endsAsCrash) this.#presence?.leave();
      // A later connection would otherwise share SQLite's state of the deleted log.
      // The log of an aliased file may vanish with its container, so it must be checkpointed.
      if (this.#isFileLost || !this.#endsWithProcess || this.#file.isAliased) this.statements.close();
    }
  }
}
