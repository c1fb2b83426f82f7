/** What the server says about itself when we connect, and what Holdfast cannot work with. */
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import type { Connection } from "./connection.ts";
import { inSchema, PROCEDURES_VERSION } from "./schema.ts";

const OLDEST_VERSION = 130_000;

const QUESTION = `
  SELECT json_build_object(
    'version', current_setting('server_version_num')::integer,
    'onlyReads', pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on',
    'process', pg_backend_pid(),
    'hasSchema', to_regproc('holdfast.request_v${PROCEDURES_VERSION}') IS NOT NULL,
    'writesSafely', current_setting('fsync') = 'on' AND current_setting('full_page_writes') = 'on'
  )::text AS answer`;

interface Answer {
  readonly version: number;
  readonly onlyReads: boolean;
  readonly process: number;
  readonly hasSchema: boolean;
  readonly writesSafely: boolean;
}

export interface ServerInfo {
  /** A pooler stands between us and the server: the next command may run in another session. */
  readonly isPooled: boolean;
  /** Certainly no pooler: the client library tells which server process it was given. */
  readonly isDirect: boolean;
  readonly hasSchema: boolean;
  /** What is wrong with the server, and what is right. */
  readonly findings: readonly Finding[];
}

/** Asks the server about itself. One round trip. */
export async function readServer(connection: Connection, schema: string): Promise<ServerInfo> {
  const answer = JSON.parse((await connection.run(inSchema(QUESTION, schema), [], "")) ?? "{}") as Answer;
  const { serverProcess } = connection;
  return {
    isPooled: serverProcess !== undefined && serverProcess !== answer.process,
    isDirect: serverProcess === answer.process,
    hasSchema: answer.hasSchema,
    findings: [judgeVersion(answer), judgeRole(answer), judgeDurability(answer)],
  };
}

function judgeVersion({ version }: Answer): Finding {
  const found = `this server is PostgreSQL ${Math.floor(version / 10_000)}.${version % 10_000}`;
  if (version >= OLDEST_VERSION) return good("version", found);
  return broken("version", found, "Holdfast needs PostgreSQL 13 or newer");
}

function judgeRole({ onlyReads }: Answer): Finding {
  if (!onlyReads) return good("writes", "this server takes writes");
  return broken("writes", "this PostgreSQL server only reads (a replica?)", "locks need the one that writes");
}

function judgeDurability({ writesSafely }: Answer): Finding {
  if (writesSafely) return good("persistence", "each grant is flushed to the disk");
  return unsafe(
    "persistence",
    "this PostgreSQL server runs with fsync or full_page_writes off, so a crash of its machine may forget locks",
    "set both to on",
  );
}

/**
 * Settings for a session of our own, whatever the server's, the database's or the user's defaults are. Never sent through a pooler: they
 * would stay in a session that others get next.
 *
 * Not `statement_timeout`: where a procedure of ours commits and the synchronous replica is away, it would end the wait for the replica, and
 * the server would report success. Our statements wait for nothing else but locks.
 */
export async function prepareSession(connection: Connection, commandTimeoutMs: number): Promise<void> {
  await connection.runScript(`
    SET default_transaction_isolation = 'read committed';
    SET statement_timeout = 0;
    SET lock_timeout = ${Math.ceil(commandTimeoutMs)};
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('idle_session_timeout', 'transaction_timeout');`);
}
