/**
 * After a deadlock, MySQL rolls the transaction back and commits each later statement separately. This module begins a
 * read-only transaction ahead of those statements, so that the server refuses their writes. The library's ROLLBACK
 * ends it, and no setting remains in the session.
 */
import { errorMonitor, type EventEmitter } from "node:events";
import { asKyselyQuery } from "../adapters/statement-forms.ts";
import { intercept, type Interceptor, type Method } from "../guards/intercept.ts";
import { readId } from "../sql/result.ts";
import { isConflict, mentions, ROLLED_BACK } from "../transaction/outcome.ts";
import {
  connectionOf,
  isCommitOrRollback,
  isMysql2,
  type KyselyConnection,
  type Mysql2Connection,
} from "./connection.ts";

export const ROLLBACK_ON_TIMEOUT = "SELECT CAST(@@innodb_rollback_on_timeout + 0 AS CHAR) AS id";
export const BLOCK_WRITES = "START TRANSACTION READ ONLY";
const ER_CHECKREAD = 1020;
const ER_LOCK_WAIT_TIMEOUT = 1205;
const ER_LOCK_TABLE_FULL = 1206;
const ER_LOCK_DEADLOCK = 1213;
const ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION = 1792;

type Listener = (error: unknown) => void;

interface Mysql2Command extends EventEmitter {
  onResult?: Method;
}

const watches = new WeakMap<object, Watch>();
/** `innodb_rollback_on_timeout` for each connection of mysql2. It cannot change while the server runs. */
const timeoutSettings = new WeakMap<object, boolean>();

/** Whether InnoDB rolls back the whole transaction with `error`, and not only the statement. */
export function endsTransaction(error: unknown, rollsBackOnTimeout: boolean): boolean {
  const errno = errnoOf(error);
  // Prisma does not pass the number on.
  if (errno === undefined) return isConflict(error) || (rollsBackOnTimeout && mentions(error, "Lock wait timeout"));
  if (errno === ER_LOCK_WAIT_TIMEOUT) return rollsBackOnTimeout;
  return [ER_LOCK_DEADLOCK, ER_CHECKREAD, ER_LOCK_TABLE_FULL].includes(errno);
}

function errnoOf(error: unknown): number | undefined {
  return (Object(error) as { errno?: number }).errno;
}

/**
 * Calls `listener` if the server rolls `tx` back. The resulting function, if any, must be called before the library
 * ends the transaction. Statements that were issued before then remain watched.
 */
export async function watchForRollback(tx: unknown, listener: Listener): Promise<(() => void) | undefined> {
  const connection = await connectionOf(tx);
  if (connection === undefined) return undefined;
  const outer = watches.get(connection);
  if (outer !== undefined) return void outer.listeners.push(listener);
  const watch = new Watch(connection, listener);
  if (isMysql2(connection)) watchMysql2(connection, watch);
  else watchKysely(connection, watch);
  return () => watch.stop();
}

class Watch {
  readonly listeners: Listener[];
  readonly cleanups: (() => void)[];
  #rollbackError: Error | undefined;

  constructor(connection: object, listener: Listener) {
    watches.set(connection, this);
    this.listeners = [listener];
    this.cleanups = [() => watches.delete(connection)];
  }

  stop(): void {
    for (const cleanup of this.cleanups.splice(0)) cleanup();
  }

  /** Takes note of a statement's error. Returns true if `BLOCK_WRITES` must be the next statement. */
  notice(error: unknown, rollsBackOnTimeout: boolean): boolean {
    const cause = this.#rollbackError;
    if (cause !== undefined && errnoOf(error) === ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION) {
      const message = `the statement was refused, because the transaction has ended: ${ROLLED_BACK} (${cause.message})`;
      Object.assign(error as Error, { message, cause });
    }
    if (errnoOf(error) === undefined || !endsTransaction(error, rollsBackOnTimeout)) return false;
    this.#rollbackError ??= error as Error;
    for (const listener of this.listeners) listener(error);
    return true;
  }
}

function watchMysql2(connection: Mysql2Connection, watch: Watch): void {
  if (!timeoutSettings.has(connection)) {
    const query = { sql: ROLLBACK_ON_TIMEOUT, nestTables: false };
    connection.query(query, (_: unknown, rows: unknown) => timeoutSettings.set(connection, readId(rows) === 1n));
  }
  const { config, _commands: commands } = connection;
  const { pipelining } = config;
  if (pipelining) {
    // A pipelined statement is already on its way when the error arrives. The setting is restored behind the last
    // watched statement.
    config.pipelining = false;
    watch.cleanups.push(() => connection.query("DO 0", () => (config.pipelining = pipelining)));
  }
  // The driver reports an error before it starts the next command.
  function check(error: unknown): void {
    if (!watch.notice(error, timeoutSettings.get(connection) === true)) return;
    connection.query(BLOCK_WRITES, () => {});
    commands.unshift(commands.pop());
  }
  const observe: Interceptor = (proceed, parameters) => {
    const command = parameters[0] as Mysql2Command;
    const { onResult } = command;
    // Knex and Sequelize can return the connection to the pool while the callback still runs.
    if (isCommitOrRollback(command)) watch.stop();
    else if (onResult === undefined) command.on(errorMonitor, check);
    else {
      command.onResult = (error, ...results) => {
        check(error);
        return onResult.call(command, error, ...results);
      };
    }
    return proceed();
  };
  watch.cleanups.push(intercept(connection, "addCommand", observe));
}

function watchKysely(connection: KyselyConnection, watch: Watch): void {
  // These statements fail only with the connection, and then so does every later one.
  const send = (sql: string): Promise<unknown> => connection.executeQuery(asKyselyQuery(sql, [])).catch(() => {});
  async function handle(error: unknown): Promise<never> {
    const isTimeout = errnoOf(error) === ER_LOCK_WAIT_TIMEOUT;
    if (watch.notice(error, isTimeout && readId(await send(ROLLBACK_ON_TIMEOUT)) === 1n)) await send(BLOCK_WRITES);
    throw error;
  }
  watch.cleanups.push(
    intercept(connection, "executeQuery", (proceed) => Promise.resolve(proceed()).catch(handle)),
    intercept(connection, "streamQuery", async function* (proceed) {
      try {
        yield* proceed() as AsyncIterable<unknown>;
      } catch (error) {
        await handle(error);
      }
    }),
  );
}
