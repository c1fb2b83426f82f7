/**
 * A persistent recursive watch that reports each node that joins or leaves a queue, so that a session with many requests in it
 * need not list it again. Every session with a feed receives every event, which is why the others do without.
 */
import type { WatchEvent } from "../../clients/zookeeper/index.ts";
import type { Alarm } from "../../runtime/alarms.ts";
import { RECHECK_SHARE, type WatchContext } from "./node-watcher.ts";

export interface FeedListener {
  nodeCreated(path: string): void;
  nodeDeleted(path: string): void;
  /** Events may have been missed. */
  relist(): void;
}

export class QueueFeed {
  /** Whether the server has accepted the watch. */
  isActive: boolean = false;
  readonly #context: WatchContext;
  readonly #container: string;
  readonly #listener: FeedListener;
  #alarm: Alarm | undefined;
  #isStopped = false;

  constructor(context: WatchContext, container: string, listener: FeedListener) {
    this.#context = context;
    this.#container = container;
    this.#listener = listener;
    context.zk.addWatch(container, this.#onEvent, { recursive: true }).then(
      () => {
        this.isActive = true;
        if (this.#isStopped) this.stop();
        else this.#relist();
      },
      () => {}, // the queue continues with listings
    );
  }

  stop(): void {
    this.#isStopped = true;
    this.#alarm?.cancel();
    this.#context.zk.removeWatches(this.#container, this.#onEvent).catch(() => {});
  }

  readonly #onEvent = ({ type, path }: WatchEvent): void => {
    if (type === "lost") this.#alarm?.cancel();
    else if (path === this.#container) this.#relist();
    else if (path.lastIndexOf("/") !== this.#container.length) return;
    else if (type === "created") this.#listener.nodeCreated(path);
    else if (type === "deleted") this.#listener.nodeDeleted(path);
  };

  #relist(): void {
    if (this.#isStopped) return;
    const { alarms, clock, leaseMs } = this.#context;
    this.#alarm?.cancel();
    this.#alarm = alarms.set(clock.monotonicMs() + leaseMs * RECHECK_SHARE, () => this.#relist());
    this.#listener.relist();
  }
}
