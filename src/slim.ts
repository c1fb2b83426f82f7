/**
 * `holdfast/slim`: the entry point for small bundles. It takes an engine instead of a URL, so that a bundler includes
 * only the engine that the program imports. Its classes are those of `holdfast`, which also exports all types.
 */
import type { Finding } from "./core/diagnostics/finding.ts";
import { withJobs, withoutJobs } from "./jobs/run/manager-methods.ts";
import type { LockManager } from "./lock-manager.ts";
import type { Engine } from "./core/contract/engine.ts";
import { diagnoseEngine } from "./core/locks/manager/diagnose-engine.ts";
import { openLockManager } from "./core/locks/lock-manager.ts";
import { type ConnectOptions, describe } from "./core/locks/options.ts";
import { isUrl } from "./config/url.ts";
import { ConfigError } from "./runtime/errors.ts";
import { checkNodeVersion } from "./runtime/node-version.ts";

/**
 * Connects to a store and returns a lock manager without scheduled jobs: `oncePer`, `jobStatus` and `clearJob` reject
 * with `NotSupportedError`. In every other respect it behaves like `connect` from `holdfast`.
 * @param engine An engine from a factory in `holdfast/engines/*`.
 * @example
 * import { builtinRedis } from "holdfast/engines/redis";
 * import { connect } from "holdfast/slim";
 *
 * const locks = await connect(builtinRedis({ url: "redis://localhost:6379" }));
 * await locks.request("invoice:42", async (lock) => console.log("token", lock.token));
 * await locks.close();
 */
export async function connect(engine: Engine, defaults?: ConnectOptions | null): Promise<LockManager> {
  checkNodeVersion();
  return withoutJobs(await openLockManager(checkEngine(engine), defaults ?? {}));
}

/** Like `connect`, with scheduled jobs. They and the cron parser add about 80 kB to a minified bundle. */
export async function connectWithJobs(engine: Engine, defaults?: ConnectOptions | null): Promise<LockManager> {
  checkNodeVersion();
  return withJobs(await openLockManager(checkEngine(engine), defaults ?? {}));
}

/** Like `diagnose` from `holdfast`, for an engine. */
export async function diagnose(engine: Engine): Promise<readonly Finding[]> {
  return await diagnoseEngine(checkEngine(engine));
}

function checkEngine(given: Engine): Engine {
  if (typeof given?.request === "function") return given;
  // A URL is not quoted, because it may contain a password.
  throw new ConfigError(
    `holdfast/slim requires an engine; received ${isUrl(given) ? "a URL" : describe(given)}. ` +
      "Pass the URL to a factory, such as redis({ url }) from holdfast/engines/redis.",
  );
}

export * from "./exports.ts";
