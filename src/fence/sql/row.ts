/**
 * Locks the row of one resource in the caller's transaction. A row lock outlives the lease of a frozen holder, so the
 * wait for it needs a bound. internals/design/fence.md explains why that differs between the servers.
 */
import { createHash } from "node:crypto";
import { MAX_NAME_BYTES } from "../../core/contract/name.ts";
import { systemClock, type Timer } from "../../runtime/clock.ts";
import { ConfigError, HoldfastError, printable } from "../../runtime/errors.ts";
import { type Fencing, isSame, type Mark, NO_MARK } from "../mark/mark.ts";
import type { HeldSession, StreamHooks } from "./held-session.ts";
import { readId, readMark, unreadableRowError } from "./result.ts";
import { type LimitTo, withSessionTimeout } from "./session-timeout.ts";
import type { Arguments, SqlQuery, Statements } from "./statements.ts";
import type { StreamFlag } from "./stream-flag.ts";

const LEASE_MS = Symbol.for("holdfast.leaseMs");
const MIN_STALL_MS = 1_000;
const DEFAULT_STALL_MS = 30_000;
/** A slow stream cannot send heartbeats, so the server allows it this many stall timeouts of silence. */
const STREAM_STALLS = 6;
const MIN_STREAM_STALL_MS = 15_000;
export const MAX_TIMEOUT_MS = 86_400_000;
const MAX_INT4 = 2 ** 31 - 1;
/** The default of `innodb_lock_wait_timeout`. */
const INNODB_WAIT_MS = 50_000;

export function checkStallTimeout(stallMs: number | undefined): number | undefined {
  if (stallMs === undefined || stallMs === Infinity) return stallMs;
  if (typeof stallMs === "number" && stallMs >= MIN_STALL_MS && stallMs <= MAX_TIMEOUT_MS) return stallMs;
  throw new ConfigError(
    `stallTimeoutMs must be between ${MIN_STALL_MS} and ${MAX_TIMEOUT_MS}, or Infinity; received ${String(stallMs)}. The value is in milliseconds.`,
  );
}

/** The default of `stallTimeoutMs`. Only a `HeldLock` has a lease. */
export function stallTimeoutFor(fencing: Fencing | undefined): number {
  const leaseMs = (fencing as { [LEASE_MS]?: unknown } | undefined)?.[LEASE_MS];
  return typeof leaseMs === "number" ? Math.min(Math.max(leaseMs, MIN_STALL_MS), DEFAULT_STALL_MS) : DEFAULT_STALL_MS;
}

/** The usual case, a lock with the resource's name, is 0, so that the text of the statements does not vary. */
function lockIdOf(holder: Fencing | undefined, resource: string): number | "NULL" {
  const name = (holder as { name?: unknown } | undefined)?.name;
  if (typeof name !== "string") return "NULL";
  return name === resource ? 0 : createHash("sha256").update(name).digest().readUInt32BE() >>> 1;
}

/** The name of a resource's counter in hex; see mysql.sql. */
function counterOf(name: Buffer): string {
  return name.length < MAX_NAME_BYTES
    ? `${name.toString("hex")}ff`
    : `ff${createHash("sha256").update(name).digest("hex")}`;
}

const MAX_REMEMBERED_ENTRIES = 1_000;
/** For each lock and row, whether an entry succeeded or will. A failed one is deleted. */
const entries = new WeakMap<object, Map<string, Promise<boolean>>>();

function entryOf(holder: Fencing, key: string): Promise<boolean> | undefined {
  return typeof holder === "object" ? entries.get(holder)?.get(key) : undefined;
}

function rememberEntry(holder: Fencing, key: string, entry: Promise<unknown>): void {
  if (typeof holder !== "object") return;
  const known = entries.get(holder) ?? new Map<string, Promise<boolean>>();
  entries.set(holder, known);
  if (known.size >= MAX_REMEMBERED_ENTRIES) known.clear();
  const failed = (): boolean => {
    known.delete(key);
    return false;
  };
  known.set(
    key,
    entry.then(() => true, failed),
  );
}

export class FenceRow {
  readonly #statements: Statements;
  readonly #query: SqlQuery;
  readonly #name: Buffer;
  readonly #stallMs: number;
  readonly #lockId: number | "NULL";
  /** The first result of `locked`, which identifies the transaction. */
  #witness: Mark | undefined;

  constructor(statements: Statements, query: SqlQuery, resource: string, stallMs: number, holder?: Fencing) {
    this.#statements = statements;
    this.#query = query;
    this.#name = Buffer.from(resource);
    this.#stallMs = stallMs;
    this.#lockId = lockIdOf(holder, resource);
  }

  get dialect(): Statements["dialect"] {
    return this.#statements.dialect;
  }

  get #key(): string {
    return `${this.#statements.table} ${this.#name.toString()}`;
  }

  /** Runs one statement and returns the result of `query`. */
  run(statement: string, values: Arguments | Mark = {}): unknown {
    const name = this.#name;
    return this.#statements.run(this.#query, statement, {
      name,
      counter: counterOf(name),
      lockId: this.#lockId,
      witness: this.#witness?.token,
      ...values,
    });
  }

  /** Locks the row, raises its mark to `mark` and resolves to the stored mark. */
  async enter(mark: Mark, holder: Fencing): Promise<Mark | undefined> {
    const { dialect } = this.#statements;
    const waitMs = 2 * this.#stallMs;
    const attempt = async (enter: string, seen: string): Promise<Mark | undefined> =>
      isSame(mark, readMark(await this.run(enter, mark))) ? mark : readMark(await this.run(seen));
    const blocking = (): Promise<Mark | undefined> => attempt("enter", "seen");

    if (dialect === "postgres" && waitMs !== Infinity)
      return (await attempt("try-enter", "try-seen")) ?? (await this.#lock(mark, Infinity).then(blocking));
    if (dialect !== "mysql" || waitMs >= INNODB_WAIT_MS) return await blocking();
    // After one entry of this holder, the row's owner is normally another of its transactions, which may be slow.
    const earlier = entryOf(holder, this.#key);
    if (earlier !== undefined && (await earlier)) return await blocking();
    const entry = this.#withLockTimeout(waitMs, blocking);
    rememberEntry(holder, this.#key, entry);
    return await entry;
  }

  /** Locks the row without a token. Call `assertLatestSnapshot` when all rows are locked. */
  async lock(waitMs: number = 2 * this.#stallMs): Promise<void> {
    const { dialect } = this.#statements;
    // MySQL is asked first, because the statements of a pool would lower and restore the timeouts of different sessions.
    if (dialect === "mysql" && !(await this.#isInMysqlTransaction())) throw outsideTransactionError();
    await this.#withLockTimeout(waitMs, () => this.#lock(NO_MARK, waitMs));
    if (dialect === "sqlite" && (await this.#succeeds("outside-only"))) throw outsideTransactionError();
    if (dialect !== "mysql" && readMark(await this.run("locked")) === undefined) throw outsideTransactionError();
  }

  /**
   * Rejects if the transaction cannot see the previous holder's commit. PostgreSQL and SQLite check that in `lock`. On
   * MySQL, this takes the snapshot if the transaction has none yet.
   */
  async assertLatestSnapshot(): Promise<void> {
    if (this.#statements.dialect !== "mysql") return;
    const latest = readMark(await this.run("version", { locking: "FOR UPDATE" }));
    if (latest === undefined) throw unreadableRowError();
    if (!isSame(latest, readMark(await this.run("version", { locking: "" })))) throw staleSnapshotError(this.#name);
    await this.run("count");
  }

  /** Whether the transaction that locked the row is known to have ended. Rejects with the error of `query`. */
  async hasEnded(): Promise<boolean> {
    const current = readMark(await this.run("locked"));
    return current === undefined || !isSame(current, this.#witness);
  }

  /**
   * Rejects if the transaction that locked the row is not open, which MySQL and SQLite cannot tell. Resolves to a number
   * that identifies the database, except on SQLite.
   */
  async assertLocked(): Promise<number | bigint | undefined> {
    const result = await this.run("locked");
    const current = readMark(result);
    this.#witness ??= current;
    if (current === undefined || !isSame(current, this.#witness)) throw unreadableRowError();
    return this.dialect === "postgres" ? current.epoch : readId(result, 2);
  }

  /** Whether the server confirms that the transaction was rolled back. `query` runs in a later transaction. */
  async wasRolledBack(query: SqlQuery): Promise<boolean> {
    if (this.#witness === undefined) return false;
    const values = { name: this.#name, ...this.#witness };
    return readMark(await this.#statements.run(query, "rolled-back", values)) !== undefined;
  }

  /**
   * A waiter on MySQL cannot find the session that blocks it. During `work`, the server therefore closes this session
   * when it is idle, and a heartbeat prevents that while `isHeld` returns true. During a stream of `session`, `flags`
   * and a longer timeout replace the heartbeat.
   */
  async whileHeld<T>(
    isHeld: () => boolean,
    work: () => Promise<T>,
    session: HeldSession,
    flags: readonly StreamFlag[] = [],
  ): Promise<T> {
    if (this.#statements.dialect !== "mysql" || this.#stallMs === Infinity) return await work();
    return await withSessionTimeout(this.run.bind(this), "idle", this.#stallMs, async (limitTo) => {
      const hooks = this.#streamHooks(session, isHeld, flags, limitTo);
      const unhook = await session.hookStreams(hooks);
      let inFlight: Promise<void> | undefined;
      const beat = async (): Promise<unknown> => await this.run("heartbeat");
      const settle = (): void => (inFlight = undefined);
      let timer: Timer | undefined;
      const schedule = (): void => {
        timer = systemClock.after(this.#stallMs / 3, () => {
          // A failed connection also fails the application's next statement, which reports it.
          if (isHeld()) inFlight ??= beat().then(settle, settle);
          schedule();
        });
      };
      schedule();
      try {
        for (const flag of unhook === undefined ? [] : flags) {
          await flag.endStalledStream(this.#query, this.#stallMs).catch((error: unknown) => {
            // Without named locks or the permission to end the session, the wait for the row reports the stall.
            if (session.isConflict(error)) throw error;
          });
        }
        return await work();
      } finally {
        timer?.cancel();
        await inFlight;
        unhook?.();
      }
    });
  }

  #streamHooks(
    session: HeldSession,
    isHeld: () => boolean,
    flags: readonly StreamFlag[],
    limitTo: LimitTo,
  ): StreamHooks {
    const limit = (timeoutMs: number): string => this.#statements.format("set-idle-timeout", limitTo(timeoutMs));
    const streamMs = Math.max(STREAM_STALLS * this.#stallMs, MIN_STREAM_STALL_MS);
    return {
      // After the lock is lost, a successor may already have looked for the flags, so the timeout must stay.
      before: () => (isHeld() ? [...flags.map((flag) => flag.setStatement), limit(streamMs)] : []),
      after: () => [limit(this.#stallMs), ...flags.map((flag) => flag.clearStatement)],
      heartbeat: this.#statements.format("heartbeat", {}),
      beforeRelease: session.releasesEarly ? limit(Infinity) : undefined,
    };
  }

  async #lock(mark: Mark, waitMs: number): Promise<void> {
    await this.run("lock", {
      ...mark,
      hexName: this.#name.toString("hex"),
      stallMs: Math.min(Math.ceil(this.#stallMs), MAX_INT4),
      waitMs: waitMs === Infinity ? 0 : Math.max(1, Math.ceil(waitMs)),
    });
  }

  async #withLockTimeout<T>(timeoutMs: number, work: () => Promise<T>): Promise<T> {
    if (this.#statements.dialect !== "mysql" || timeoutMs === Infinity) return await work();
    return await withSessionTimeout(this.run.bind(this), "lock", timeoutMs, work);
  }

  /** A savepoint tells without an error, but MySQL cannot prepare it, and MariaDB refuses it after a read of Aria. */
  async #isInMysqlTransaction(): Promise<boolean> {
    const hasSavepoint = (await this.#succeeds("set-savepoint")) && (await this.#succeeds("release-savepoint"));
    return hasSavepoint || !(await this.#succeeds("outside-only"));
  }

  /** A failure of the connection recurs in the next statement, which reports it. */
  async #succeeds(statement: string): Promise<boolean> {
    try {
      await this.run(statement);
      return true;
    } catch {
      return false;
    }
  }
}

function outsideTransactionError(): ConfigError {
  return new ConfigError(
    "lockForTransaction requires an open transaction. query must run its statement in that transaction, not on the pool, and return the rows.",
  );
}

/** It has the SQLSTATE of a serialization failure, on which programs already retry. */
function staleSnapshotError(resource: Buffer): HoldfastError {
  const message = `this transaction took its snapshot before the last holder of ${JSON.stringify(String(resource))} committed, so it would read outdated data. Roll back and retry, or lock before the first read.`;
  return Object.assign(new HoldfastError("STALE_SNAPSHOT", printable(message)), { sqlState: "40001" });
}
