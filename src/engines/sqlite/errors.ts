/** Translates SQLite result codes and system errors into Holdfast errors. */
import { statfsSync } from "node:fs";
import { dirname } from "node:path";
import { ConfigError, EngineUnavailableError, HoldfastError } from "../../runtime/errors.ts";
import { accessProblem } from "../../platform/file-access.ts";

const BUSY = 5;
const LOCKED = 6;
const READONLY = 8;
const IOERR = 10;
const CORRUPT = 11;
const FULL = 13;
const CANTOPEN = 14;
const PROTOCOL = 15;
const NOTADB = 26;
const IOERR_SHORT_READ = 522;
const INVALID_PATH: ReadonlySet<unknown> = new Set(["ELOOP", "ENAMETOOLONG", "ENOTDIR"]);
/** The space that a new lock file's companion files need. With less, SQLite reports many different errors. */
const LITTLE_SPACE_BYTES = 64 * 1024;

/** Signals a failure that may be retried, like SQLITE_BUSY. */
export class TryAgain extends Error {}

/** Reads a field without `instanceof`, which fails for errors from another realm, as in Jest. */
function field(error: unknown, name: "code" | "errcode" | "message" | "syscall"): unknown {
  return typeof error === "object" && error !== null ? (error as Record<string, unknown>)[name] : undefined;
}

/** Deno leaves the result code out of some errors. The texts are SQLite's own and never change. */
const CODES_BY_TEXT: readonly (readonly [text: string, code: number])[] = [
  ["database is locked", BUSY],
  ["database table is locked", LOCKED],
  ["attempt to write a readonly database", READONLY],
  ["disk I/O error", IOERR],
  ["database disk image is malformed", CORRUPT],
  ["database or disk is full", FULL],
  ["unable to open database file", CANTOPEN],
  ["locking protocol", PROTOCOL],
  ["file is not a database", NOTADB],
];

/** The primary result code of an error of node:sqlite, or undefined for any other error. */
function resultCode(error: unknown): number | undefined {
  const errcode = field(error, "errcode");
  if (typeof errcode === "number") return errcode & 0xff;
  if (field(error, "code") !== "ERR_SQLITE_ERROR") return undefined;
  return CODES_BY_TEXT.find(([text]) => messageOf(error).startsWith(text))?.[1];
}

/** Whether another process is writing or recovering the file, so that a retry may succeed. */
export function isBusy(error: unknown): boolean {
  const code = resultCode(error);
  return code === BUSY || code === LOCKED || code === PROTOCOL || error instanceof TryAgain;
}

/** Whether the log is shorter than its index says. SQLite rebuilds the index only after every connection has closed. */
export function isLogMissing(error: unknown): boolean {
  return field(error, "errcode") === IOERR_SHORT_READ;
}

export function isDiskFull(error: unknown): boolean {
  const code = field(error, "code");
  return resultCode(error) === FULL || code === "ENOSPC" || code === "EDQUOT";
}

/** Returns the Holdfast error for `error`, with advice where possible. */
export function engineError(error: unknown, path: string): unknown {
  if (error instanceof HoldfastError) return error;
  const options = { cause: error };
  const code = resultCode(error);
  if (isDiskFull(error) || ((code === IOERR || code === CANTOPEN) && hasLittleSpace(path))) {
    return new EngineUnavailableError(`the lock file ${path} cannot be written: its disk is full`, options);
  }
  if (code === undefined && field(error, "syscall") === undefined) return error;
  if (INVALID_PATH.has(field(error, "code")))
    return new ConfigError(`the lock file ${path} cannot be opened: ${messageOf(error)}`, options);
  switch (isDenied(error) ? CANTOPEN : code) {
    case READONLY:
      return new ConfigError(
        accessProblem(path) ??
          `the lock file ${path} cannot be written. Grant this user write permission on the file and its directory.`,
        options,
      );
    case CANTOPEN:
      return new ConfigError(
        accessProblem(path) ??
          `the lock file ${path} cannot be opened. This user needs read and write permission on the file and its directory.`,
        options,
      );
    case CORRUPT:
    case NOTADB:
      return new ConfigError(
        `${path} is not a lock file, or it is damaged. Choose another path, or stop all programs that use it and ` +
          "delete it together with its -wal and -shm files, which discards its locks.",
        options,
      );
    case IOERR:
      return new EngineUnavailableError(
        `the lock file ${path} cannot be used: ${messageOf(error)}. If the file or its -wal or -shm file was ` +
          "deleted while in use, stop all programs that use it and delete the remaining files.",
        options,
      );
    default:
      return new EngineUnavailableError(`the lock file ${path} cannot be used: ${messageOf(error)}`, options);
  }
}

function isDenied(error: unknown): boolean {
  return field(error, "code") === "EACCES";
}

export function hasLittleSpace(path: string): boolean {
  try {
    const { bavail, bsize } = statfsSync(dirname(path));
    return bavail * bsize < LITTLE_SPACE_BYTES;
  } catch {
    return false;
  }
}

function messageOf(error: unknown): string {
  return String(field(error, "message") ?? error);
}
