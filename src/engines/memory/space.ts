/** The queues of one memory space: the rule of `queue.ts` on a Map. The reference for the kit and the simulation. */
import type { LossReason } from "../../runtime/errors.ts";
import type { Answer, LeaseRequest, StoreEvents } from "../../core/contract/lease-store.ts";
import type { QueueRequest } from "../../core/contract/queue.ts";
import { RequestQueue } from "./request-queue.ts";

export interface MemoryRequest extends QueueRequest {
  asked: LeaseRequest;
  /** How to wake it; undefined when it is released and `minHoldMs` alone keeps the lock taken. */
  events: StoreEvents | undefined;
  /** Lease end, monotonic ms. */
  expiresAtMs: number;
  /** Until when `minHoldMs` keeps the lock taken, monotonic ms. */
  holdUntilMs: number;
  sinceMs: number;
  token: bigint | undefined;
}

type NameQueue = RequestQueue<MemoryRequest>;

/** Why a request was stolen or evicted. Kept until its lease would have expired. */
interface Ending {
  readonly reason: LossReason;
  readonly untilMs: number;
}

const ENDINGS_BEFORE_SWEEP = 1_000;
const QUEUES_BEFORE_SWEEP = 1_000;
const MICROS_PER_MS = 1_000;

export interface Moment {
  readonly monoMs: number;
  readonly wallMs: number;
}

export class MemorySpace {
  readonly #queues = new Map<string, NameQueue>();
  /** The requests that are not released, by request id. */
  readonly #byId = new Map<string, MemoryRequest>();
  /** The shared holders. An exclusive holder is the first of its queue. */
  readonly #byToken = new Map<bigint | undefined, MemoryRequest>();
  readonly #watchers = new Map<string, Set<() => void>>();
  readonly #endings = new Map<string, Ending>();
  #lastToken = 0n;
  #sweepAtQueues = QUEUES_BEFORE_SWEEP;
  #sweepAtEndings = ENDINGS_BEFORE_SWEEP;

  request(asked: LeaseRequest, events: StoreEvents, now: Moment): Answer {
    const queue = this.#queueFor(asked.name, now);
    const present = this.#byId.get(asked.requestId);
    if (present !== undefined) return this.#renewed(queue, present, asked.ttlMs, asked.pendingTtlMs, now);
    if (asked.steal) this.#endHeld(queue, "stolen", now);
    else if (!asked.wait && (queue.firstPending !== undefined || !queue.holders.admits(asked))) {
      return { state: "busy", holder: queue.first?.asked.client };
    }
    const request: MemoryRequest = {
      mode: asked.mode,
      limit: asked.limit,
      asked,
      events,
      expiresAtMs: now.monoMs + asked.pendingTtlMs,
      holdUntilMs: -Infinity,
      sinceMs: now.wallMs,
      token: undefined,
    };
    queue.add(request, asked.steal);
    this.#byId.set(asked.requestId, request);
    this.#grant(queue, now, request);
    return this.#renewed(queue, request, asked.ttlMs, asked.pendingTtlMs, now);
  }

  renew(name: string, requestId: string, ttlMs: number, pendingTtlMs: number, now: Moment): Answer {
    const queue = this.#queues.get(name);
    if (queue !== undefined) {
      this.#dropExpired(name, queue, now);
      const request = this.#byId.get(requestId);
      if (request !== undefined) return this.#renewed(queue, request, ttlMs, pendingTtlMs, now);
    }
    return { state: "gone", reason: this.#endings.get(requestId)?.reason ?? "expired" };
  }

  /** The request is released or withdrawn; `keepHold` says whether its `minHoldMs` still counts. */
  release(name: string, requestId: string, keepHold: boolean, now: Moment): void {
    const queue = this.#queues.get(name);
    if (queue === undefined) return;
    const request = this.#byId.get(requestId);
    const keepsHold = request !== undefined && keepHold && request.holdUntilMs > now.monoMs;
    const wasFirstPending = request !== undefined && request === queue.firstPending;
    if (keepsHold) this.#keepHold(queue, request);
    else if (request !== undefined) this.#remove(queue, request);
    this.#dropExpired(name, queue, now);
    // Last, so that it does not go to a waiter whose own lease has ended.
    if (keepsHold || wasFirstPending) this.#checkFirstPending(queue);
  }

  isHeldBy(name: string, requestId: string, now: Moment): boolean {
    const queue = this.#queues.get(name);
    if (queue !== undefined) this.#dropExpired(name, queue, now);
    return this.#byId.get(requestId)?.token !== undefined;
  }

  evict(name: string, token: bigint, now: Moment, graceMs = 0): boolean {
    const queue = this.#queueFor(name, now);
    const victim = this.#holderOf(name, token);
    const events = victim?.events;
    if (victim !== undefined) {
      this.#remember(victim, "evicted", now);
      if (events !== undefined && graceMs > 0) {
        victim.holdUntilMs = Math.max(victim.holdUntilMs, now.monoMs + graceMs);
        this.#keepHold(queue, victim);
        this.#checkFirstPending(queue);
      } else this.#remove(queue, victim);
    }
    this.#grant(queue, now);
    this.#forgetIfEmpty(name, queue);
    events?.check(victim?.asked.requestId ?? "");
    return victim !== undefined;
  }

  /** The hold with this token, which only `minHoldMs` keeps, becomes one of the request. */
  takeOver(asked: LeaseRequest, token: bigint, events: StoreEvents, now: Moment): Answer {
    const queue = this.#queueFor(asked.name, now);
    const present = this.#byId.get(asked.requestId);
    if (present !== undefined) return this.#renewed(queue, present, asked.ttlMs, asked.pendingTtlMs, now);
    const kept = this.#holderOf(asked.name, token);
    if (kept === undefined || kept.events !== undefined) {
      this.#forgetIfEmpty(asked.name, queue);
      return { state: "gone", reason: "expired" };
    }
    const { mode, limit } = kept;
    kept.asked = { ...asked, mode, limit };
    kept.events = events;
    kept.expiresAtMs = now.monoMs;
    this.#assignToken(kept, now);
    kept.sinceMs = now.wallMs;
    kept.holdUntilMs = now.monoMs + asked.minHoldMs;
    queue.kept--;
    this.#byId.set(asked.requestId, kept);
    this.#tellWatchers(asked.name);
    return this.#renewed(queue, kept, asked.ttlMs, asked.pendingTtlMs, now);
  }

  /** The queue of `name` in order, after dropping what has expired. */
  list(name: string, now: Moment, holdersOnly = false): readonly MemoryRequest[] {
    const queue = this.#queues.get(name);
    if (queue === undefined) return [];
    this.#dropExpired(name, queue, now);
    const requests: MemoryRequest[] = [];
    for (const request of queue) {
      if (holdersOnly && request.token === undefined) break;
      requests.push(request);
    }
    return requests;
  }

  names(): string[] {
    return [...this.#queues.keys()];
  }

  /** Calls `changed` when the holders of `name` change. */
  watch(name: string, changed: () => void): () => void {
    const watchers = this.#watchers.get(name) ?? new Set();
    this.#watchers.set(name, watchers.add(changed));
    return () => {
      watchers.delete(changed);
      if (watchers.size === 0 && this.#watchers.get(name) === watchers) this.#watchers.delete(name);
    };
  }

  #tellWatchers(name: string): void {
    for (const changed of this.#watchers.get(name) ?? []) changed();
  }

  #queueFor(name: string, now: Moment): NameQueue {
    const queue = this.#queues.get(name);
    if (queue !== undefined) {
      this.#dropExpired(name, queue, now);
      // Dropping may have emptied and forgotten it.
      if (this.#queues.has(name)) return queue;
    }
    if (this.#queues.size >= this.#sweepAtQueues) this.#sweep(now);
    const fresh: NameQueue = new RequestQueue();
    this.#queues.set(name, fresh);
    return fresh;
  }

  /** Removes names whose last minimum hold has expired. */
  #sweep(now: Moment): void {
    for (const [name, queue] of this.#queues) this.#dropExpired(name, queue, now);
    this.#sweepAtQueues = Math.max(QUEUES_BEFORE_SWEEP, 2 * this.#queues.size);
  }

  #renewed(queue: NameQueue, request: MemoryRequest, ttlMs: number, pendingTtlMs: number, now: Moment): Answer {
    const ttl = request.token === undefined ? pendingTtlMs : ttlMs;
    request.expiresAtMs = Math.max(request.expiresAtMs, now.monoMs + ttl);
    queue.earliestEndMs = Math.min(queue.earliestEndMs, request.expiresAtMs);
    if (request.token !== undefined) return { state: "held", token: request.token, ttlMs: ttl };
    const recheckMs = Math.max(0, queue.earliestEndMs - now.monoMs);
    return { state: "pending", ttlMs: ttl, recheckMs, holder: queue.first?.asked.client };
  }

  /** Removes expired requests, except for their minimum holds, and grants the next waiters. */
  #dropExpired(name: string, queue: NameQueue, now: Moment): void {
    if (now.monoMs >= queue.earliestEndMs) {
      let keepsHold = false;
      for (const request of queue) {
        if (request.expiresAtMs > now.monoMs) continue;
        keepsHold ||= request.holdUntilMs > now.monoMs;
        if (request.holdUntilMs > now.monoMs) this.#keepHold(queue, request);
        else this.#remove(queue, request);
      }
      if (keepsHold) this.#checkFirstPending(queue);
      queue.earliestEndMs = [...queue].reduce((least, each) => Math.min(least, each.expiresAtMs), Infinity);
    }
    this.#grant(queue, now);
    this.#forgetIfEmpty(name, queue);
  }

  #remove(queue: NameQueue, request: MemoryRequest): void {
    queue.remove(request);
    if (request.mode === "shared") this.#byToken.delete(request.token);
    if (request.events === undefined) queue.kept--;
    else this.#byId.delete(request.asked.requestId);
    this.#tellWatchers(request.asked.name);
  }

  /** Ends the request but keeps the name reserved for `minHoldMs`. */
  #keepHold(queue: NameQueue, request: MemoryRequest): void {
    this.#byId.delete(request.asked.requestId);
    request.events = undefined;
    request.expiresAtMs = request.holdUntilMs;
    queue.earliestEndMs = Math.min(queue.earliestEndMs, request.holdUntilMs);
    queue.kept++;
  }

  /** Grants eligible waiters and wakes them, except for `asking`, which gets a reply instead. */
  #grant(queue: NameQueue, now: Moment, asking?: MemoryRequest): void {
    let request = queue.grantNext();
    if (request === undefined) return;
    for (; request !== undefined; request = queue.grantNext()) {
      const token = this.#assignToken(request, now);
      request.sinceMs = now.wallMs;
      request.holdUntilMs = now.monoMs + request.asked.minHoldMs;
      this.#tellWatchers(request.asked.name);
      if (request !== asking) request.events?.granted(request.asked.requestId, token);
    }
    this.#checkFirstPending(queue);
  }

  /** Tokens grow as a counter and never fall behind the wall clock, so they grow even when a name was forgotten. */
  #assignToken(request: MemoryRequest, now: Moment): bigint {
    const clockToken = BigInt(Math.floor(now.wallMs * MICROS_PER_MS));
    this.#lastToken = clockToken > this.#lastToken ? clockToken : this.#lastToken + 1n;
    if (request.mode === "shared") this.#byToken.set(this.#lastToken, request).delete(request.token);
    request.token = this.#lastToken;
    return request.token;
  }

  #holderOf(name: string, token: bigint): MemoryRequest | undefined {
    const holder = this.#byToken.get(token) ?? this.#queues.get(name)?.first;
    return holder?.token === token && holder.asked.name === name ? holder : undefined;
  }

  /** The expiry of a minimum hold sends no wake-up, so the first waiter must check now to learn when it expires. */
  #checkFirstPending(queue: NameQueue): void {
    const head = queue.kept > 0 ? queue.firstPending : undefined;
    head?.events?.check(head.asked.requestId);
  }

  #endHeld(queue: NameQueue, reason: LossReason, now: Moment): void {
    for (const victim of queue) {
      if (victim.token === undefined) return;
      this.#remove(queue, victim);
      this.#remember(victim, reason, now);
      victim.events?.check(victim.asked.requestId);
    }
  }

  #remember(victim: MemoryRequest, reason: LossReason, now: Moment): void {
    if (this.#endings.size >= this.#sweepAtEndings) {
      for (const [requestId, ending] of this.#endings)
        if (ending.untilMs <= now.monoMs) this.#endings.delete(requestId);
      this.#sweepAtEndings = Math.max(ENDINGS_BEFORE_SWEEP, 2 * this.#endings.size);
    }
    this.#endings.set(victim.asked.requestId, { reason, untilMs: victim.expiresAtMs });
  }

  #forgetIfEmpty(name: string, queue: NameQueue): void {
    if (queue.first === undefined) this.#queues.delete(name);
  }
}
