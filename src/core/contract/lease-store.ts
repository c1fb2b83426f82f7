/**
 * What a lease engine has to provide: the atomic steps of the queue. Each names its request by id and may be repeated with
 * the same effect; each judges leases by the store's own clock, read inside the atomic step. Everything else (waiting,
 * keep-alives, lost replies, withdrawal in the background, batches, deadlines) `LeaseEngine` does for all stores.
 *
 * Every step that changes a queue first drops the requests whose time is up, then applies the rule of `queue.ts`, and then
 * wakes (`StoreEvents.granted`) the requests of other connections that it has granted. When a released hold that `minHoldMs`
 * still keeps comes to its end, no step runs and nobody is woken. So a store calls `check` for the first pending request
 * whenever a hold is released early, and whenever another request becomes the first behind such a hold: the answer then
 * says when to ask again. Transport failures reject with `EngineUnavailableError`; every method settles in bounded time,
 * also when the server is frozen.
 */
import type { Instant } from "../../runtime/clock.ts";
import type { Client, OpenOptions, Queue, Traits } from "./engine.ts";
import type { LossReason } from "../../runtime/errors.ts";
import type { Finding } from "../diagnostics/finding.ts";
import type { LockMode } from "./queue.ts";

/** A request for the store. `requestId` is unguessable and names the request in every later step. */
export interface LeaseRequest {
  readonly name: string;
  readonly requestId: string;
  readonly mode: LockMode;
  readonly limit: number;
  /** The lease to set when it is granted by this very command or renewed while held. */
  readonly ttlMs: number;
  /** The lease to set while it is pending; at most `ttlMs`. */
  readonly pendingTtlMs: number;
  /** The lock stays taken for this long after the grant, also when it is released or its holder crashes. */
  readonly minHoldMs: number;
  /** False: when it cannot be granted at once it is not added, and the answer is "busy". */
  readonly wait: boolean;
  readonly steal: boolean;
  readonly client: Client;
  /**
   * Published with the request, for elections: kept while the request stands and shown by `inspect` as
   * `QueueEntry.value`; nothing else reads it. Well-formed, at most `LONGEST_VALUE_BYTES` (4,096) in UTF-8, checked by the
   * caller. Most requests have none, and then it may cost nothing.
   */
  readonly value?: string | undefined;
}

/** What keeps a request alive: its identity and the TTLs to set, by its state. */
export interface Renewal {
  readonly name: string;
  readonly requestId: string;
  readonly ttlMs: number;
  readonly pendingTtlMs: number;
  /** True for a waiter's keep-alive, which a store sends after holders' renewals. One batch never mixes the two. */
  readonly isWaiting?: boolean | undefined;
}

/** The lease that a command has set; a store never shortens one. */
export interface AnsweredLease {
  readonly ttlMs: number;
  /**
   * When the lease began, on the clock of this process. For a store that runs in this process and may have waited before
   * it set the lease, as SQLite does for its write lock. Default: the instant before the command was sent.
   */
  readonly from?: Instant | undefined;
}

interface Held {
  /** Who holds the lock, one of them if they are several. Optional: only where it costs next to nothing. */
  readonly holder?: Client | undefined;
}

export type Answer =
  | ({ readonly state: "held"; readonly token: bigint } & AnsweredLease)
  /**
   * In the queue. `recheckMs`: in how many ms the earliest lease (or minimum hold) ahead of it ends; it asks again then.
   * Null when nothing ahead ends by itself. Too small costs a command, too large costs liveness.
   */
  | ({ readonly state: "pending"; readonly recheckMs: number | null } & AnsweredLease & Held)
  /** Not free, and not added. */
  | ({ readonly state: "busy" } & Held)
  /** Not in the queue (any more). "expired" also when nothing is known of it. */
  | { readonly state: "gone"; readonly reason: LossReason };

/** Hints from the store. They only make it faster: losing one costs at most a keep-alive period. */
export interface StoreEvents {
  /** The requests of this connection that are waiting or held. */
  readonly requests?: { readonly size: number; has(requestId: string): boolean } | undefined;
  /** The request was granted with `token`, by a step that the store has completed. Its lease is as it was. */
  granted(requestId: string, token: bigint): void;
  /** Something happened to the request (stolen, evicted, perhaps free): ask again now. */
  check(requestId: string): void;
  /** Wake-ups may have been lost (a reconnect): every request asks again, spread over a moment. */
  checkAll(): void;
}

export interface LeaseStore {
  readonly traits: Traits;
  open(events: StoreEvents, options?: OpenOptions): Promise<void>;
  /** Adds the request at the end of the queue (steal: at the front) unless it is there; then answers its state. Also renews. */
  request(ask: LeaseRequest): Promise<Answer>;
  /**
   * Renews up to 500 requests of any names and returns the state of each, in order. "busy" means that this one request could
   * not be renewed now (its row is locked, for example): its lease is unchanged and the caller retries.
   */
  renew(renewals: readonly Renewal[]): Promise<readonly Answer[]>;
  /**
   * Releases the request that holds `token`. The lock stays taken until its `minHoldMs` is over. Nothing happens when the
   * request is not there.
   */
  release(name: string, requestId: string, token: bigint): Promise<void>;
  /** Removes the request, pending or held, and no `minHoldMs` applies. Nothing happens when it is not there. */
  withdraw(name: string, requestId: string): Promise<void>;
  /**
   * Acts like `evict(name, token, ttlMs)` if the request still holds the lock. Otherwise it changes nothing and resolves to
   * false. Without this method the engine renews and then evicts, which is not atomic.
   */
  handOver?: ((name: string, requestId: string, token: bigint, ttlMs: number) => Promise<boolean>) | undefined;
  /**
   * Where `traits.handOver`: a hold that has this token, and that only its minimum hold keeps, becomes the hold of `request`, with a
   * new token; mode and limit stay. "gone" when there is none. A request that is there already is renewed.
   */
  takeOver?(request: LeaseRequest, token: bigint): Promise<Answer>;
  inspect(name: string): Promise<Queue>;
  /** Optional: the queues of up to 500 names, in order. Without it, `inspect` is called concurrently for each name. */
  inspectMany?: ((names: readonly string[]) => Promise<readonly Queue[]>) | undefined;
  names(prefix: string): AsyncIterable<string>;
  /**
   * Ends the hold with this token, also one that is released and kept by `minHoldMs`. False when there is none. The next
   * renewal of its request answers "gone", reason "evicted". With `graceMs` above 0 the lock stays taken for so long, as by
   * `minHoldMs`; `evict` without it ends that too.
   */
  evict(name: string, token: bigint, graceMs?: number): Promise<boolean>;
  /** Optional: see `Engine.watch`. Leave it out rather than poll. */
  watch?: ((name: string, changed: () => void) => () => void) | undefined;
  close(): Promise<void>;
  /** Optional: see `Engine.diagnose`. */
  diagnose?: (() => Promise<readonly Finding[]>) | undefined;
}
