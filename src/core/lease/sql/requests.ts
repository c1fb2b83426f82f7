/**
 * The requests that a SQL client may have in its database, and the poll that finds their grants and losses. The
 * engine's view cannot replace this: a request leaves that view before its withdrawal is sent, and a wrapper may not
 * pass the view on.
 */
import type { Clock } from "../../../runtime/clock.ts";
import { TransientMap } from "../../../runtime/transient.ts";
import type { LeaseRequest } from "../../contract/lease-store.ts";
import { GrantPoller } from "../grant-poller.ts";
import { Successors } from "../successors.ts";

/** A poll looks up this many holders. The others are found through the table of losses. */
const MAX_POLLED_HOLDERS = 100;
/** Grants follow queue order, so a poll can omit the waiters behind these. */
const POLLED_WAITERS_PER_NAME = 100;

export interface SqlRequest {
  readonly name: string;
  readonly ttlMs: number;
  /** Increases with each request of this client. */
  readonly order: number;
  /** Whether a command may have added it to the database. */
  wasSent: boolean;
  /** A late answer must not start polling for it again. */
  isLeaving: boolean;
}

/** What one poll looks up, by request id. */
export interface Poll {
  readonly waiters: readonly string[];
  /** The distinct names of `waiters`. */
  readonly awaitedNames: readonly string[];
  readonly holders: readonly string[];
  /** The name of each of `holders`. */
  readonly heldNames: readonly string[];
  readonly hasMoreHolders: boolean;
}

export interface PollResult {
  /** The store has already reported these. */
  readonly granted: ReadonlySet<string>;
  /** Requests that may have been evicted or stolen, and that the store has not reported. */
  readonly lost: readonly string[];
  /** Identifies the earliest end of a minimum hold, for each name that has one. */
  readonly minHoldEnds: ReadonlyMap<string, string>;
}

/** `State`: what the engine records about a request in addition. */
export abstract class SqlRequests<State> {
  readonly successors: Successors = new Successors();
  protected readonly all: TransientMap<string, SqlRequest & State> = new TransientMap();
  protected readonly poller: GrantPoller;
  readonly #check: (requestId: string) => void;
  /** By request id: the end of a minimum hold that the previous poll reported. */
  #minHoldEnds = new Map<string, string>();
  #added = 0;

  constructor(clock: Clock, check: (requestId: string) => void) {
    this.#check = check;
    this.poller = new GrantPoller(clock, (waiters, holders) => this.poll(this.#front(waiters), holders));
  }

  get(requestId: string): (SqlRequest & State) | undefined {
    return this.all.get(requestId);
  }

  /** A request that is sent again keeps its record. */
  add(added: LeaseRequest): SqlRequest & State {
    const { requestId, name, ttlMs } = added;
    let request = this.all.get(requestId);
    if (request !== undefined) return request;
    if (added.wait) this.successors.add(added);
    request = { name, ttlMs, order: this.#added++, wasSent: false, isLeaving: false, ...this.begin(added) };
    this.all.set(requestId, request);
    return request;
  }

  /** Stops watching the request. */
  leave(requestId: string): (SqlRequest & State) | undefined {
    this.poller.remove(requestId);
    const request = this.all.get(requestId);
    if (request === undefined) return undefined;
    request.isLeaving = true;
    this.successors.remove(request.name, requestId);
    return request;
  }

  stopPolling(): void {
    this.poller.stop();
  }

  protected abstract begin(request: LeaseRequest): State;
  protected abstract read(poll: Poll): Promise<PollResult>;

  /** Holders are always polled: a lost notification only delays a waiter, but leaves an evicted holder running. */
  protected watchHolder(requestId: string, name: string, ttlMs: number): void {
    this.successors.remove(name, requestId);
    this.poller.addHolder(requestId, ttlMs);
  }

  /** `waiters` must be in queue order. */
  protected async poll(waiters: readonly string[], allHolders: readonly string[]): Promise<void> {
    const holders = allHolders.slice(0, MAX_POLLED_HOLDERS);
    const { granted, lost, minHoldEnds } = await this.read({
      waiters,
      awaitedNames: [...new Set(waiters.map(this.#nameOf))],
      holders,
      heldNames: holders.map(this.#nameOf),
      hasMoreHolders: allHolders.length > holders.length,
    });
    const pending = waiters.filter((requestId) => !granted.has(requestId));
    for (const requestId of [...lost, ...this.#behindNewMinHolds(pending, minHoldEnds)]) {
      if (this.all.get(requestId)?.isLeaving === false) this.#check(requestId);
    }
  }

  readonly #nameOf = (requestId: string): string => this.all.get(requestId)?.name ?? "";

  /** A waiter can enter the poller after later ones did. */
  #front(waiters: readonly string[]): string[] {
    const orderOf = (requestId: string): number => this.all.get(requestId)?.order ?? 0;
    const sorted = waiters.toSorted((left, right) => orderOf(left) - orderOf(right));
    return [...Map.groupBy(sorted, this.#nameOf).values()].flatMap((queue) => queue.slice(0, POLLED_WAITERS_PER_NAME));
  }

  /**
   * The first waiter of each name, if its entry in `ends` is new to it. No operation runs when a minimum hold ends, so
   * that waiter must learn the time when the hold begins, and a polled one gets no notification.
   */
  #behindNewMinHolds(waiters: readonly string[], ends: ReadonlyMap<string, string>): string[] {
    const previous = this.#minHoldEnds;
    this.#minHoldEnds = new Map();
    for (const [name, [first]] of Map.groupBy(waiters, this.#nameOf)) {
      const end = ends.get(name);
      if (first !== undefined && end !== undefined) this.#minHoldEnds.set(first, end);
    }
    return [...this.#minHoldEnds].filter(([id, end]) => previous.get(id) !== end).map(([id]) => id);
  }
}
