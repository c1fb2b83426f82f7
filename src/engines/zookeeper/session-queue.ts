/**
 * The waiters of one session in one queue. Holders are a prefix of the queue, so no waiter can be granted before the session's
 * first one. Only that one's predecessors are watched.
 */
import { heldPrefix, watched } from "../../core/contract/queue.ts";
import { queueMicrotask } from "../../runtime/clock.ts";
import { indexOf, insertionPoint, parseName, type Place, type QueuedRequest } from "./node-name.ts";
import { NodeWatcher, type WatchContext } from "./node-watcher.ts";
import { QueueFeed } from "./queue-feed.ts";
import { QueueView } from "./queue-view.ts";

/** A request reaches the front of the queue, finds the lock busy and must not wait, or has its node deleted. */
export type WaitEnd = "front" | "busy" | "deleted";

interface Waiter extends Place {
  readonly outcome: PromiseWithResolvers<WaitEnd>;
  /** Watches the waiter's own node. */
  readonly watcher: NodeWatcher;
  readonly onHolder: (data: string | undefined) => void;
}

/** Only this many waiters learn who holds the lock, so that a handoff takes constant time. */
const INFORMED_WAITERS = 64;
/** Reading one node costs about as much as this many names in a listing. */
const NAMES_PER_READ = 16;
/** A feed costs two events per request of any session, and saves a listing per own request. It pays off from this many of those. */
const FEED_FROM = 16;

export class SessionQueue {
  readonly view: QueueView;
  readonly container: string;
  /** The requests and grants that use it. */
  users: number = 0;
  readonly #context: WatchContext;
  /** In queue order. */
  readonly #waiters: Waiter[] = [];
  #watcher: NodeWatcher | undefined;
  #feed: QueueFeed | undefined;
  /** Names listed and nodes watched while a feed would have paid off. */
  #spent = 0;
  #blockers = "";
  #holder: { readonly name: string; readonly data: string } | undefined;
  /** A watched node has changed. If that unblocks no waiter, other predecessors may have been deleted as well. */
  #hasChanged = false;
  #isRefreshing = false;
  #isScheduled = false;

  constructor(context: WatchContext, container: string) {
    this.#context = context;
    this.container = container;
    this.view = new QueueView(context.zk, container, () => {
      const missing = this.#waiters.filter((waiter) => indexOf(this.view.requests, waiter) < 0);
      for (const waiter of missing) this.endWait(waiter, "deleted");
      this.#spend(this.view.requests.length);
      this.#schedule();
    });
  }

  get hasFeed(): boolean {
    return this.#feed?.isActive === true;
  }

  /** The threshold is lower than the one for starting, so that a feed does not flap. */
  dropUnneededFeed(): void {
    if (this.#feed === undefined || this.users >= FEED_FROM / 2) return;
    this.#feed.stop();
    this.#feed = undefined;
    this.#spent = 0;
    this.#schedule();
  }

  relist(): void {
    this.view.list().catch(this.#fail);
  }

  nodeCreated(path: string): void {
    const request = this.#requestAt(path);
    if (request !== undefined) this.view.append(request);
  }

  /** The state of a request that has been added to the view. */
  stateOf(request: QueuedRequest): WaitEnd {
    const index = indexOf(this.view.requests, request);
    return index < 0 ? "deleted" : index < heldPrefix(this.view.requests) ? "front" : "busy";
  }

  /** Waits with a request whose state is "busy". Rejects when the server cannot be reached. */
  wait(request: QueuedRequest, path: string, onHolder: Waiter["onHolder"]): Promise<WaitEnd> {
    const watcher = new NodeWatcher(this.#context, this);
    const waiter = {
      name: request.name,
      sequence: request.sequence,
      outcome: Promise.withResolvers<WaitEnd>(),
      watcher,
      onHolder,
    };
    const index = insertionPoint(this.#waiters, request.sequence);
    this.#waiters.splice(index, 0, waiter);
    onHolder(index < INFORMED_WAITERS ? this.#holder?.data : undefined);
    watcher.watchOwn(path);
    if (index === 0) this.#advance();
    return waiter.outcome.promise;
  }

  /** Does nothing if the request is not waiting. */
  endWait(request: Place, end: WaitEnd): void {
    const index = indexOf(this.#waiters, request);
    const [waiter] = index < 0 ? [] : this.#waiters.splice(index, 1);
    if (waiter === undefined) return;
    if (index === 0) this.#schedule();
    waiter.watcher.stop();
    waiter.outcome.resolve(end);
    if (this.#waiters.length === 0) this.#stopWatching();
  }

  nodeRead(path: string, data: Buffer): void {
    const [first] = this.view.requests;
    if (first !== undefined && path === this.#pathOf(first))
      this.#setHolder({ name: first.name, data: data.toString() });
  }

  nodeDeleted(path: string): void {
    const request = this.#requestAt(path);
    if (request === undefined) return;
    this.view.remove(request, false);
    this.endWait(request, "deleted");
    this.#schedule();
  }

  /** An exclusive holder writes to its node as it deletes it. A write to another library's node means nothing. */
  nodeWritten(path: string): void {
    const request = this.#requestAt(path);
    if (request?.requestId !== undefined && request.mode === "exclusive") this.view.remove(request, true);
  }

  /** Starts a feed once doing without has cost as much as a few listings. */
  #spend(names: number): void {
    const { length } = this.view.requests;
    if (this.#feed !== undefined || this.users < FEED_FROM) return;
    this.#spent += names;
    if (this.#spent > 3 * length) this.#feed = new QueueFeed(this.#context, this.container, this);
  }

  /** Deferred, so that many changes in one turn are handled together. */
  #schedule(): void {
    if (this.#isScheduled || this.#waiters.length === 0) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      this.#advance();
    });
  }

  #advance(): void {
    const { requests } = this.view;
    const held = heldPrefix(requests);
    if (this.#holder !== undefined && this.#holder.name !== requests[0]?.name) this.#setHolder(undefined);
    for (let first = this.#waiters[0]; first !== undefined; first = this.#waiters[0]) {
      const index = indexOf(requests, first);
      if (index >= held) {
        if (this.#isRefreshing) return;
        // A feed reports every deletion. The one watch remains to identify the holder and to notice an outage.
        const blocker = requests[index]?.limit === 1 ? index - 1 : 0;
        if (this.hasFeed) this.#watch(requests.slice(blocker, blocker + 1));
        else if (this.#hasChanged) this.#refresh(index).catch(this.#fail);
        else this.#watch(watched(requests, index).flatMap((position) => requests[position] ?? []));
        return;
      }
      this.#hasChanged = false;
      this.endWait(first, index < 0 ? "deleted" : "front");
    }
  }

  #watch(blockers: readonly QueuedRequest[]): void {
    const key = blockers.map(({ name }) => name).join();
    if (key === this.#blockers) return;
    this.#blockers = key;
    if (blockers.length > 1) this.#spend(blockers.length);
    const paths = blockers.map((blocker) => this.#pathOf(blocker));
    this.#watcher ??= new NodeWatcher(this.#context, this);
    this.#watcher.nextChange(paths).then(() => {
      this.#blockers = "";
      this.#hasChanged = this.#waiters.length > 0;
      this.#advance();
    }, this.#fail);
  }

  /** Finds out which of the first `count` requests still exist. */
  async #refresh(count: number): Promise<void> {
    const { requests } = this.view;
    const check = async (path: string): Promise<void> => {
      if ((await this.#context.zk.exists(path)) === null) this.nodeDeleted(path);
    };
    this.#isRefreshing = true;
    try {
      if (count * NAMES_PER_READ > requests.length) await this.view.list();
      else await Promise.all(requests.slice(0, count).map((request) => check(this.#pathOf(request))));
    } finally {
      this.#hasChanged = this.#isRefreshing = false;
    }
    this.#advance();
  }

  readonly #fail = (error: unknown): void => {
    for (const { watcher, outcome } of this.#waiters.splice(0)) {
      watcher.stop();
      outcome.reject(error);
    }
    this.#stopWatching();
  };

  #stopWatching(): void {
    this.#watcher?.stop();
    this.#blockers = "";
  }

  #setHolder(holder: { name: string; data: string } | undefined): void {
    this.#holder = holder;
    for (const waiter of this.#waiters.slice(0, INFORMED_WAITERS)) waiter.onHolder(holder?.data);
  }

  #pathOf({ name }: QueuedRequest): string {
    return `${this.container}/${name}`;
  }

  #requestAt(path: string): QueuedRequest | undefined {
    return parseName(path.slice(this.container.length + 1));
  }
}
