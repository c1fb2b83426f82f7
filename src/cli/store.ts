/** Where the locks live, and the connection to it. */
import { existsSync, mkdirSync, readFileSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, isAbsolute, join } from "node:path";
import type { SqliteOptions } from "../engines/sqlite/index.ts";
import { EngineUnavailableError } from "../runtime/errors.ts";
import { connect, type Engine, type LockManager } from "../index.ts";
import { type Arguments, UsageError } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { keepSecret, redactUrl } from "./secrets.ts";

export interface Store {
  readonly url: string;
  /** May be shown. */
  readonly shown: string;
  /** No URL was given: the locks are this user's, on this machine. */
  readonly isDefault: boolean;
  /** SQLite: no server; the end of a process gives back what it holds. */
  readonly isEmbedded: boolean;
}

const ELSEWHERE = "set XDG_STATE_HOME, or say with --url where the locks live";

type Environment = Readonly<Record<string, string | undefined>>;

/** `--url`, else `--url-file`, else HOLDFAST_URL, else SQLite in the user's state directory. Errors: `Failure` 64, 78. */
export function chooseStore(given: Arguments, environment: Environment): Store {
  const url = given.text("url");
  const file = given.text("url-file");
  if (url !== undefined && file !== undefined) throw new UsageError("--url and --url-file exclude each other");
  const chosen = url ?? (file === undefined ? environment["HOLDFAST_URL"] : readUrlFile(file));
  // An unset variable in a crontab or a compose file: each machine would have locks of its own.
  if (chosen === "") throw new Failure(EXIT.config, "HOLDFAST_URL is empty: write the URL there, or unset it");
  if (chosen !== undefined) {
    keepSecret(chosen);
    // Everybody can see the words of a process (ps). From now on they show no password.
    if (url !== undefined && redactUrl(url) !== url) process.title = `holdfast ${given.command.name}`;
    return { url: chosen, shown: redactUrl(chosen), isDefault: false, isEmbedded: /^sqlite:/i.test(chosen) };
  }
  const path = join(stateDirectory(environment), "holdfast", "locks.db");
  const embedded = `sqlite:${encodeURI(path).replaceAll(/[?#]/g, encodeURIComponent)}`;
  return { url: embedded, shown: path, isDefault: true, isEmbedded: true };
}

function readUrlFile(file: string): string {
  let text: string;
  try {
    text = readFileSync(file, "utf8").trim();
  } catch (cause) {
    throw new Failure(EXIT.config, `cannot read --url-file: ${cause instanceof Error ? cause.message : String(cause)}`);
  }
  if (text === "" || /\s/.test(text))
    throw new Failure(EXIT.config, `--url-file ${file} must hold one URL and nothing else`);
  return text;
}

/** Where programs keep what should survive a restart: the XDG base directories, and the customs of macOS and Windows. Errors: `Failure` 78. */
export function stateDirectory(environment: Environment): string {
  const { XDG_STATE_HOME: xdg, LOCALAPPDATA: local } = environment;
  // The specification: a relative path is invalid and is ignored.
  if (xdg !== undefined && isAbsolute(xdg)) return xdg;
  if (process.platform === "win32") return local ?? join(home(), "AppData", "Local");
  if (process.platform === "darwin") return join(home(), "Library", "Application Support");
  return join(home(), ".local", "state");
}

function home(): string {
  try {
    return homedir();
  } catch (cause) {
    const problem =
      "this user has no home directory for the default store (HOME is not set, and there is no such user)";
    throw new Failure(EXIT.config, `${problem}: ${ELSEWHERE}`, { cause });
  }
}

/** In parentheses, after what concerns a store that others may not share. */
export function scopeOf(store: Store): string {
  return store.isDefault ? ` (locks of this user on this machine only: ${store.shown})` : "";
}

/**
 * Connects, runs `work` and closes. `embedded` is for SQLite alone: the process that keeps the locks taken while it runs, and
 * whether this process ends when the locks are closed. Errors: those of `connect` and of `work`.
 */
export async function withLocks<T>(
  store: Store,
  work: (locks: LockManager) => Promise<T>,
  embedded: Omit<SqliteOptions, "path"> = {},
): Promise<T> {
  const locks = await connect(await engineOf(store, embedded));
  let isUseless = false;
  try {
    return await work(locks);
  } catch (error) {
    // A lock file that cannot be written (a full disk) cannot be tidied up either. The end of this process has to do.
    isUseless = store.isEmbedded && error instanceof EngineUnavailableError;
    throw error;
  } finally {
    const closed = locks.close();
    if (!isUseless) await closed;
  }
}

/** What `connect` and `diagnose` take. Makes the directory of the default store. */
export async function engineOf(store: Store, embedded: Omit<SqliteOptions, "path"> = {}): Promise<string | Engine> {
  if (!store.isEmbedded) return store.url;
  if (store.isDefault) makeStateDirectory(dirname(store.shown));
  const { fromUrl } = await withoutExperimentWarning(() => import("../engines/sqlite/index.ts"));
  return fromUrl(store.url, embedded);
}

/** Older versions of Node warn that SQLite is experimental when it is loaded. That does not help whoever runs a command. */
async function withoutExperimentWarning<T>(load: () => Promise<T>): Promise<T> {
  const node = process as unknown as { emitWarning: (...given: readonly unknown[]) => void };
  const before = node.emitWarning;
  node.emitWarning = (...given) => {
    if (!String(given[0]).startsWith("SQLite is an experimental feature")) Reflect.apply(before, process, given);
  };
  try {
    return await load();
  } finally {
    node.emitWarning = before;
  }
}

/** The users of daemons often have a home that does not exist. */
function makeStateDirectory(path: string): void {
  try {
    makeDirectories(path);
  } catch (cause) {
    const problem = `the directory of the default store, ${path}, cannot be made (${codeOf(cause)})`;
    throw new Failure(EXIT.config, `${problem}: ${ELSEWHERE}`, { cause });
  }
}

/** `mkdir -p`. Node's own never returns where the kernel answers ENOENT for a parent that exists, as in /proc. */
export function makeDirectories(path: string): void {
  try {
    mkdirSync(path, { mode: 0o700 });
  } catch (error) {
    if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return;
    const parent = dirname(path);
    if (codeOf(error) !== "ENOENT" || parent === path || existsSync(parent)) throw error;
    makeDirectories(parent);
    makeDirectories(path);
  }
}

function codeOf(error: unknown): string {
  return error instanceof Error && "code" in error ? String(error.code) : String(error);
}
