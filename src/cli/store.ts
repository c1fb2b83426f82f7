/** Selects the store and connects to it. */
import { existsSync, mkdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { followLogins } from "../config/rotated-login.ts";
import { readSmallText } from "../config/small-file.ts";
import { urlText } from "../config/url.ts";
import { explainMissingSqlite } from "../engines/registry.ts";
import type { SqliteOptions } from "../engines/sqlite/index.ts";
import { inheritOwner } from "../platform/file-access.ts";
import { stateDirectory } from "../platform/state-directory.ts";
import { EngineUnavailableError } from "../runtime/errors.ts";
import { connect, type Engine, type LockManager } from "../index.ts";
import { type Arguments, quoted } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { kubeconfigEngine } from "./kubeconfig.ts";
import { importModule, useProjectDrivers } from "./modules.ts";
import { hideUrl, redactUrl } from "./secrets.ts";
import { refuseMovingPath } from "./store-location.ts";
import { withoutExperimentWarning } from "./warnings.ts";

export interface Store {
  readonly url: string;
  /** The `--url-file`, if it can be read again. */
  readonly file?: string | undefined;
  /** Without credentials. */
  readonly shown: string;
  /** `--local`: the file of this user on this host. */
  readonly isLocal: boolean;
  /** SQLite, where a process releases its locks by exiting. */
  readonly isEmbedded: boolean;
  /** Modules to load before connecting. */
  readonly imports: readonly string[];
  /** Replaces the URL's usual engine, for `--kubeconfig` and `--context`. */
  readonly createEngine?: ((url: string) => Promise<Engine>) | undefined;
}

const NO_STORE =
  "no store is selected. Set HOLDFAST_URL, or pass --url, --url-file or --store-env. " +
  "For locks that cover only this user on this machine, pass --local.";
const ELSEWHERE = "Set XDG_STATE_HOME, or select a store with --url.";

/**
 * `--local`, `--url` or `--url-file`, otherwise HOLDFAST_URL. Throws `Failure` or `ConfigError`.
 *
 * There is no default. Cron and sudo do not pass HOLDFAST_URL on, so each host and account would get its own locks.
 */
export function chooseStore(given: Arguments, environment: NodeJS.ProcessEnv): Store {
  const imports = [environment["HOLDFAST_IMPORT"] || [], given.texts("import")].flat();
  if (given.has("local")) {
    const path = localPath(environment);
    const url = `sqlite:${encodeURI(path).replaceAll(/[?#;]/g, encodeURIComponent)}`;
    return { url, shown: path, isLocal: true, isEmbedded: true, imports };
  }
  const file = given.text("url-file");
  const createEngine = kubeconfigEngine(given);
  const selected = given.text("url") ?? (file === undefined ? environment["HOLDFAST_URL"] : readUrlFile(file));
  const text = selected ?? (createEngine && "kubernetes:");
  if (text === undefined) throw new Failure(EXIT.config, NO_STORE);
  const url = urlText(text);
  if (url === "") {
    throw new Failure(
      EXIT.config,
      `${given.has("url") ? "--url" : "HOLDFAST_URL"} is empty. Set it to the URL of a store.`,
    );
  }
  if (createEngine !== undefined && !/^kubernetes:/i.test(url)) {
    throw new Failure(
      EXIT.config,
      "--kubeconfig and --context require a Kubernetes URL. Use --url kubernetes:NAMESPACE.",
    );
  }
  hideUrl(url);
  const shown = redactUrl(url);
  // Other users can read a process's arguments with ps.
  if (given.has("url") && shown !== url) process.title = `holdfast ${given.command.name}`;
  // A pipe can be read only once.
  const isRegularFile = file !== undefined && statSync(file, { throwIfNoEntry: false })?.isFile() === true;
  const store = { url, shown, isLocal: false, isEmbedded: /^sqlite:/i.test(url), imports, createEngine };
  if (!isRegularFile) return store;
  refuseMovingPath(url, file, `the URL in --url-file ${quoted(file)}`);
  return { ...store, file };
}

/** Returns the URL that `file` has now, or `fallback` while the file is missing or being rewritten. */
function rereadUrl(file: string, fallback: string): string {
  try {
    const url = urlText(readUrlFile(file));
    hideUrl(url);
    return url;
  } catch {
    return fallback;
  }
}

/** The URL for a new lock manager, whose connections then follow later changes of the login in `--url-file`. */
function currentUrl({ url, file }: Store): string {
  if (file === undefined) return url;
  let latest = rereadUrl(file, url);
  followLogins(latest, () => (latest = rereadUrl(file, latest)));
  return latest;
}

function readUrlFile(file: string): string {
  let text: string;
  try {
    text = readSmallText(file, "url")?.trim() ?? "";
  } catch (cause) {
    const advice = file.includes("://") ? ". Use --url to pass a URL." : "";
    throw new Failure(EXIT.config, `cannot read --url-file ${quoted(file)} (${codeOf(cause)})${advice}`);
  }
  // A path that was decoded wrongly would select another SQLite file.
  if (text.includes("\0") || text.includes("\ufffd")) {
    throw new Failure(EXIT.config, `--url-file ${quoted(file)} is not valid UTF-8. Save it as UTF-8.`);
  }
  const hasAssignment = /^(export )?\w+ *=/m.test(text);
  if (/^\S+$/.test(text) && !hasAssignment) return text;
  const advice = hasAssignment ? ". For a file that sets HOLDFAST_URL, use --store-env." : "";
  throw new Failure(EXIT.config, `--url-file ${quoted(file)} must contain one URL and nothing else${advice}`);
}

function localPath(environment: NodeJS.ProcessEnv): string {
  try {
    return join(stateDirectory(environment), "holdfast", "locks.db");
  } catch (cause) {
    throw new Failure(EXIT.config, `this user has no home directory for --local. ${ELSEWHERE}`, { cause });
  }
}

/**
 * Connects, runs `work` and closes. `embedded` applies only to SQLite: it names the process that keeps the locks held
 * while it runs, and says whether this process exits after closing.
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
    // Cleanup cannot succeed on an unwritable lock file, as on a full disk. The exit of this process releases the locks
    // instead.
    isUseless = store.isEmbedded && error instanceof EngineUnavailableError;
    throw error;
  } finally {
    const closed = locks.close();
    if (!isUseless) await closed;
  }
}

/** Returns the argument for `connect` and `diagnose`. Creates the directory for `--local`. */
export async function engineOf(store: Store, embedded: Omit<SqliteOptions, "path"> = {}): Promise<string | Engine> {
  useProjectDrivers();
  for (const specifier of store.imports) await importModule(specifier);
  if (store.createEngine !== undefined) return await store.createEngine(currentUrl(store));
  if (!store.isEmbedded) return currentUrl(store);
  if (store.isLocal) createStateDirectory(dirname(store.shown));
  const { fromUrl } = await withoutExperimentWarning(() =>
    import("../engines/sqlite/index.ts").catch(explainMissingSqlite),
  );
  return fromUrl(store.url, embedded);
}

/** Service accounts often have a home directory that does not exist. */
function createStateDirectory(path: string): void {
  try {
    createDirectories(path);
  } catch (cause) {
    const problem = `cannot create ${path} for --local (${codeOf(cause)})`;
    throw new Failure(EXIT.config, `${problem}. ${ELSEWHERE}`, { cause });
  }
}

/** Like `mkdir -p`. Node's version never returns if the kernel reports ENOENT under an existing parent, as in /proc. */
export function createDirectories(path: string): void {
  try {
    mkdirSync(path, { mode: 0o700 });
    // sudo can preserve HOME.
    inheritOwner(path);
  } catch (error) {
    if (statSync(path, { throwIfNoEntry: false })?.isDirectory()) return;
    const parent = dirname(path);
    if (codeOf(error) !== "ENOENT" || parent === path || existsSync(parent)) throw error;
    createDirectories(parent);
    createDirectories(path);
  }
}

function codeOf(error: unknown): string {
  return error instanceof Error && "code" in error ? String(error.code) : String(error);
}
