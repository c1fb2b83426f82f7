/** What the engine requires of a PostgreSQL driver. The adapters are pg.ts, postgres-js.ts and pglite.ts. */
import type { SqlConnection } from "../../clients/sql/connection.ts";
import { UnreplicatedCommitError } from "./errors.ts";

export type Values = readonly (string | null)[];

export interface Connection extends SqlConnection {
  /**
   * Runs one statement and resolves to the text column `answer` of its first row. Values are text too, so that the
   * driver's type conversions do not matter. `prepareAs` names a prepared statement. Like `runScript`, it rejects with
   * `UnreplicatedCommitError` if a wait for a synchronous standby was cancelled.
   */
  run(text: string, values?: Values, prepareAs?: string): Promise<string | null>;
  /** Runs several statements in one implicit transaction. */
  runScript(text: string): Promise<void>;
  /**
   * Subscribes to `channel`, a plain identifier. A second call replaces the listener. `script` runs in the same round
   * trip and transaction, unless the session belongs to the application.
   */
  listen(channel: string, listener: (payload: string) => void, script?: string): Promise<void>;
  /** The backend's process id as reported at login. A pooler reports an invented one. */
  readonly serverProcess: number | undefined;
  /** The error that ended the connection, if the driver reported one. */
  readonly endReason?: unknown;
  /** Whether this client closed it gracefully. */
  readonly hasQuit: boolean;
}

export interface Driver {
  /** Opens a connection that the application does not share. `signal` destroys it, even after it has opened. */
  connect(signal: AbortSignal): Promise<Connection>;
  /** All connections are the application's one session (PGlite). */
  readonly singleSession: boolean;
  /** The idle timeout of the application's pool, if it has one. 0: never. */
  readonly idleTimeoutMs?: number | undefined;
}

/**
 * A commit whose wait for a synchronous standby is cancelled succeeds with only a warning. That warning has no SQLSTATE
 * of its own and may be translated, so it is recognized by the server function that raises it.
 */
export class CommitWatch {
  #wasCancelled = false;

  readonly onNotice = ({ routine }: { readonly routine?: string }): void => {
    this.#wasCancelled ||= routine === "SyncRepWaitForLSN";
  };

  async during<T>(query: PromiseLike<T>): Promise<T> {
    try {
      const result = await query;
      if (this.#wasCancelled) throw new UnreplicatedCommitError();
      return result;
    } finally {
      this.#wasCancelled = false;
    }
  }
}

/** Runs a statement whose answer is JSON. */
export async function queryJson<T>(
  connection: Connection,
  text: string,
  values: Values,
  prepareAs?: string,
): Promise<T> {
  return JSON.parse((await connection.run(text, values, prepareAs)) ?? "") as T;
}
