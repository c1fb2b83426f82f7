/**
 * MySQL ends a transaction at a deadlock or within a stored procedure, and then commits each later statement
 * separately. No error number tells whether that has happened, so a `Watch` asks the server after each statement that
 * may have done it. A savepoint ends with its transaction, so it can be released only if that transaction is still open.
 */
import { inspect } from "node:util";
import { mysqlKindOf } from "../scope/ending.ts";
import type { Ending, Fate } from "../scope/fate.ts";

const ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION = 1792;
/** The server refuses it within a transaction, with error 1568. Outside one, it changes nothing. */
const OUTSIDE_ONLY = "SET TRANSACTION READ WRITE /* holdfast_probe */";
const READ_AUTOCOMMIT = "SELECT CONCAT('autocommit:', @@autocommit) AS holdfast_probe";

/** Sends statements on the watched connection, ahead of those that wait for it. */
export interface Probe {
  /** Resolves to the library's result. */
  send(sql: string): Promise<unknown>;
  setSavepoint(): Promise<unknown>;
  releaseSavepoint(): Promise<unknown>;
  /** Keeps later statements from writing, until the library rolls back. */
  blockWrites(): Promise<unknown>;
}

export function probeWith(send: (sql: string) => Promise<unknown>): Probe {
  return {
    send,
    setSavepoint: () => send("SAVEPOINT holdfast_probe"),
    releaseSavepoint: () => send("RELEASE SAVEPOINT holdfast_probe"),
    // The callback can still read, and restore the session's settings. No setting remains after the ROLLBACK.
    async blockWrites() {
      // Otherwise START TRANSACTION would commit a transaction that a procedure has begun.
      await send("ROLLBACK");
      await send("START TRANSACTION READ ONLY");
    },
  };
}

export class Watch {
  /** A fenced transaction can wrap the transaction of an adapter, so there may be several. */
  readonly fates: Set<Fate> = new Set();
  readonly #probe: Probe;
  /** Whether the transaction has ended, or may have. */
  #isBlocked = false;

  constructor(probe: Probe) {
    this.#probe = probe;
  }

  add(fate: Fate): void {
    fate.isWatched = true;
    this.fates.add(fate);
  }

  /** Runs the statement `sql` with `send`. The caller must not start another statement until this has settled. */
  async run<T>(sql: string, send: () => Promise<T>): Promise<T> {
    const kind = mysqlKindOf(sql);
    if (kind === "ordinary") return await this.#runOrdinary(send);
    if (kind === "control") {
      const [refusal] = [...this.fates].map((fate) => fate.refuseControl());
      await this.#block("rolled back", refusal);
      throw refusal;
    }
    const hasSavepoint = await this.#setSavepointBefore(sql);
    let result: T;
    try {
      result = await send();
    } catch (error) {
      this.#explain(error);
      await this.#checkForEnd(hasSavepoint, error);
      throw error;
    }
    await this.#checkForEnd(hasSavepoint);
    return result;
  }

  async #runOrdinary<T>(send: () => Promise<T>): Promise<T> {
    try {
      return await send();
    } catch (error) {
      this.#explain(error);
      if (!(await this.#isInTransaction())) await this.#block("rolled back", error);
      throw error;
    }
  }

  /** The statement can also begin another transaction, so only a savepoint from before it tells the two apart. */
  async #setSavepointBefore(sql: string): Promise<boolean> {
    // Releasing a savepoint also removes those that were set after it.
    if (/(^|;)\s*SAVEPOINT\b/i.test(sql)) return false;
    try {
      await this.#probe.setSavepoint();
      return true;
    } catch (error) {
      if (await this.#refusesOutsideOnly()) return false;
      await this.#block("rolled back", error);
      throw error;
    }
  }

  async #checkForEnd(hasSavepoint: boolean, error?: unknown): Promise<void> {
    const isOpen = await (hasSavepoint ? succeeds(this.#probe.releaseSavepoint()) : this.#refusesOutsideOnly());
    if (!isOpen) await this.#block("unknown", error);
    else if (!hasSavepoint) for (const fate of this.fates) fate.doubt ??= "provisional";
  }

  /** Also false if the connection has failed, because the server then rolls back. */
  async #isInTransaction(): Promise<boolean> {
    // The shape of a result depends on the library and its options.
    const result = inspect(await this.#probe.send(READ_AUTOCOMMIT).catch(() => {}), { depth: 5 });
    // Without autocommit, a savepoint would begin a new transaction.
    const hasAutocommit = /autocommit:(1|ON)/.test(result);
    if (!hasAutocommit || !(await succeeds(this.#probe.setSavepoint()))) return await this.#refusesOutsideOnly();
    return await succeeds(this.#probe.releaseSavepoint());
  }

  /**
   * The check where a savepoint cannot tell, or cannot be set: after a read of an Aria table, or in some libraries. It
   * is not the usual one, because it appears in logs as an error, and a proxy may respond in place of the server.
   */
  async #refusesOutsideOnly(): Promise<boolean> {
    const result = await this.#probe.send(OUTSIDE_ONLY).catch((error: unknown) => error);
    // An ORM may have the number only in its message.
    return result instanceof Error && /\b1568\b/.test(`${String(errnoOf(result))} ${result.message}`);
  }

  async #block(ending: Ending, error: unknown): Promise<void> {
    this.#isBlocked = true;
    for (const fate of this.fates) fate.noteEnd(ending, error);
    // It fails only with the connection, and then so does every later statement.
    await succeeds(this.#probe.blockWrites());
  }

  #explain(error: unknown): void {
    if (!this.#isBlocked) return;
    for (const fate of this.fates) fate.noteConsequence(error);
    if (errnoOf(error) !== ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION) return;
    const [cause] = [...this.fates].map((fate) => fate.rollbackError as Error | undefined);
    const message = `the statement was refused, because the transaction has ended: an earlier error has rolled it back (${cause?.message})`;
    Object.assign(error as Error, { message, cause });
  }
}

function errnoOf(error: unknown): unknown {
  return (Object(error) as { errno?: unknown }).errno;
}

function succeeds(statement: Promise<unknown>): Promise<boolean> {
  return statement.then(
    () => true,
    () => false,
  );
}
