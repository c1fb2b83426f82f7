/** Watches the nodes that a request waits for. Watches are set by reading, so none is left on a node that is gone. */
import type { Alarm } from "../../runtime/alarms.ts";
import type { WatchEvent } from "../../clients/zookeeper/index.ts";
import { hasCode } from "./errors.ts";
import type { LockSession } from "./lock-session.ts";

/**
 * What has happened to one of the nodes: "released", it was written to and removed, as exclusive holders do when others wait;
 * "removed", without a write; "other", anything else, or nothing.
 */
export type NodeChange = "released" | "removed" | "other";

/** A request that waits for longer than this also watches its own node. */
const WATCH_OWN_AFTER_MS = 1_000;
/** Events do not get lost; if one did all the same, the waiter would look again after this share of the lease. */
const LOOK_AGAIN_SHARE = 2 / 3;

export class NodeWatcher {
  readonly #session: LockSession;
  readonly #read: (path: string, data: Buffer) => void;
  /** Where our watch is set. */
  readonly #watched = new Set<string>();
  /** What is waited for. */
  #paths: readonly string[] = [];
  #alarm: Alarm | undefined;
  #waiting: { resolve(change: NodeChange): void; reject(error: unknown): void } | undefined;

  /** `read` is called with the data of each node that is watched: setting a watch brings them. */
  constructor(session: LockSession, read: (path: string, data: Buffer) => void) {
    this.#session = session;
    this.#read = read;
  }

  /**
   * Resolves at the next change of one of `paths`; now and then for nothing. Rejects when the server cannot be asked. `own`: the
   * node of the request that waits.
   */
  nextChange(paths: readonly string[], own: string): Promise<NodeChange> {
    this.#paths = paths;
    for (const path of this.#watched) if (path !== own && !paths.includes(path)) this.#unwatch(path);
    const { promise, resolve, reject } = Promise.withResolvers<NodeChange>();
    this.#waiting = { resolve, reject };
    for (const path of paths) if (!this.#watched.has(path)) this.#watch(path);
    this.#lookAgainIn(this.#watched.has(own) ? this.#lookAgainMs : WATCH_OWN_AFTER_MS, own);
    return promise;
  }

  /** Ends the wait. */
  wake(): void {
    this.#settle("other");
  }

  /** Ends the wait and removes all watches. */
  stop(): void {
    this.#settle("other");
    for (const path of this.#watched) this.#unwatch(path);
  }

  get #lookAgainMs(): number {
    return this.#session.leaseMs * LOOK_AGAIN_SHARE;
  }

  readonly #onEvent = ({ type, path }: WatchEvent): void => {
    this.#watched.delete(path);
    const change = type === "deleted" ? "removed" : type === "changed" ? "released" : "other";
    this.#settle(this.#paths.includes(path) ? change : "other");
  };

  #watch(path: string): void {
    this.#watched.add(path);
    this.#session.zk.getData(path, { watch: this.#onEvent }).then(
      ({ data }) => this.#read(path, data),
      (error: unknown) => {
        this.#watched.delete(path);
        if (hasCode(error, "NO_NODE")) this.#settle(this.#paths.includes(path) ? "removed" : "other");
        else this.#waiting?.reject(error);
      },
    );
  }

  #unwatch(path: string): void {
    this.#watched.delete(path);
    this.#session.zk.removeWatches(path, this.#onEvent).catch(() => {}); // at worst the watch fires for nothing
  }

  #lookAgainIn(delayMs: number, own: string): void {
    const { clock, alarms } = this.#session;
    this.#alarm?.cancel();
    this.#alarm = alarms.set(clock.monotonicMs() + delayMs, () => {
      for (const path of [own, ...this.#paths]) this.#watch(path);
      this.#lookAgainIn(this.#lookAgainMs, own);
    });
  }

  #settle(change: NodeChange): void {
    this.#alarm?.cancel();
    this.#waiting?.resolve(change);
    this.#waiting = undefined;
  }
}
