/** The embedded engine: locks in one SQLite file, for all processes of one machine. Needs no server. */
import { systemClock, type Clock } from "../../runtime/clock.ts";
import type { Engine } from "../../core/contract/engine.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { checkKnown } from "../../config/known-options.ts";
import { LeaseEngine } from "../../core/lease/lease-engine.ts";
import { describeGroup } from "./process-group.ts";
import { SqliteStore } from "./store.ts";

export interface SqliteOptions {
  /** The lock file. Made if it is missing; its directory must exist. On a local disk, shared by all who use the locks. */
  path: string;
  /**
   * The id of a process group, or of a process, that works under the locks of this connection. Should this process crash, its locks
   * stay held until that group has ended. Default: none.
   */
  guardedPid?: number | undefined;
  /**
   * The process ends as soon as the locks are closed, and the system closes the file. That saves three `fsync`s: the log (`-wal`) is not
   * copied into the file, and the next connection goes on with it. Until it is copied, a power cut may take the latest changes
   * away. Default: false.
   */
  endsWithProcess?: boolean | undefined;
  /** Default: this machine's clocks. */
  clock?: Clock | undefined;
}

const OPTIONS: readonly (keyof SqliteOptions)[] = ["path", "guardedPid", "endsWithProcess", "clock"];

/**
 * Locks in a SQLite file. Cost: one transaction to lock, one to unlock.
 * Throws `ConfigError` for a wrong option; `connect` reports what is wrong with the file.
 * @example
 * import { connect } from "holdfast";
 * import { sqlite } from "holdfast/engines/sqlite";
 *
 * const locks = await connect(sqlite({ path: "./locks.db" }));
 * await locks.close();
 */
export function sqlite(options: SqliteOptions): Engine {
  checkKnown(options, OPTIONS);
  const { path, guardedPid, endsWithProcess, clock = systemClock } = options;
  if (typeof path !== "string" || path === "") throw new ConfigError("sqlite needs the path of its lock file");
  if (path.includes("\0")) throw new ConfigError("the path of a lock file has no NUL in it");
  const guarded = guardedPid === undefined ? undefined : describeGroup(guardedPid);
  return new LeaseEngine(new SqliteStore({ path, clock, guarded, endsWithProcess }), clock);
}

/**
 * `sqlite:./locks.db`, `sqlite:/var/lib/app/locks.db`, `sqlite:///var/lib/app/locks.db`. The path is percent-decoded
 * (`%20` is a space, `%25` a percent sign); a query or a fragment is refused, so write `?` as `%3F` and `#` as `%23`.
 */
export function fromUrl(url: string, options: Omit<SqliteOptions, "path"> = {}): Engine {
  const text = url.replace(/^sqlite:/i, "");
  if (/[?#]/.test(text)) {
    throw new ConfigError("sqlite: takes a path and no options; write ? as %3F and # as %23 where the path has them");
  }
  if (/^\/\/[^/]/.test(text)) {
    throw new ConfigError("sqlite: has no host; write sqlite:/absolute/path or sqlite:./relative/path");
  }
  let path: string;
  try {
    path = decodeURIComponent(text.replace(/^\/\/\//, "/"));
  } catch (error) {
    throw new ConfigError("sqlite: the path is not well percent-encoded; write a percent sign as %25", {
      cause: error,
    });
  }
  if (path === ":memory:") throw new ConfigError("sqlite: needs a file; for locks within one process use memory:");
  return sqlite({ ...options, path });
}
