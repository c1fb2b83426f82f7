/**
 * `holdfast/thread`: locks that outlive a blocked event loop. The engine runs in a thread of its own, which goes on renewing while the
 * main thread is busy. docs/guide/blocked-event-loop.md says when something simpler will do.
 */
import { warnUnknown } from "../config/known-options.ts";
import { isUrl, urlText } from "../config/url.ts";
import type { Engine } from "../core/contract/engine.ts";
import { ConfigError } from "../runtime/errors.ts";
import { ThreadedEngine } from "./threaded-engine.ts";

export interface ThreadOptions {
  /**
   * For how long the event loop may be blocked, in ms, before its locks are given up as those of a crashed process are. A process
   * that is stuck for ever keeps a lock for this long plus `ttlMs`. Required; 1,000 to 86,400,000.
   */
  maxBlockedMs: number;
}

const LEAST_BLOCKED_MS = 1_000;
const MOST_BLOCKED_MS = 86_400_000;

/**
 * An engine for `connect` that lives in a thread of its own. Cost: two messages between threads for each lock and each unlock, and the
 * start of the thread in `connect`.
 *
 * @param engine A URL that `connect` knows, except `memory:`. Or, as a `URL` or as text, the `file:` URL of a module whose
 * default export is an engine: it is loaded in the thread, and can use clients of your own.
 * @throws `ConfigError` for a missing or wrong `maxBlockedMs`; `connect` reports what is wrong with the URL or the module.
 *
 * @example
 * import { connect } from "holdfast";
 * import { threaded } from "holdfast/thread";
 *
 * const locks = await connect(threaded("sqlite:./locks.db", { maxBlockedMs: 60_000 }));
 * await locks.close();
 */
export function threaded(engine: string | URL, options: ThreadOptions): Engine {
  if (!isUrl(engine)) {
    throw new TypeError("threaded takes the URL of an engine, or of a module that exports one");
  }
  const maxBlockedMs: unknown = options?.maxBlockedMs;
  if (maxBlockedMs === undefined) {
    throw new ConfigError(
      "threaded needs maxBlockedMs: for how long the event loop may be blocked before its locks end",
    );
  }
  if (typeof maxBlockedMs !== "number") throw new TypeError("maxBlockedMs must be a number of milliseconds");
  if (!(maxBlockedMs >= LEAST_BLOCKED_MS && maxBlockedMs <= MOST_BLOCKED_MS)) {
    throw new ConfigError(`maxBlockedMs must be from ${LEAST_BLOCKED_MS} to ${MOST_BLOCKED_MS}, not ${maxBlockedMs}`);
  }
  warnUnknown(options, ["maxBlockedMs"], "threaded");
  return new ThreadedEngine(urlText(engine), maxBlockedMs);
}
