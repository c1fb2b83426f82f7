/** The requests of this process: the connection that each was sent through, its wake-up lock, and who has to be told what. */
import type { Answer, LeaseRequest, StoreEvents } from "../../core/contract/lease-store.ts";
import type { Row } from "./client.ts";
import type { CommandQueue } from "./command-queue.ts";
import { clientOf, millis, text, tokenOf } from "./rows.ts";
import { type Packet, together } from "./statements.ts";
import type { WakeupListener } from "./wakeup-listener.ts";
import type { WakeupLocks } from "./wakeup-locks.ts";

export interface Request {
  readonly name: string;
  /** Its session holds the wake-up lock. */
  commands: CommandQueue;
  locks: WakeupLocks | undefined;
  wakeupLock: string | null;
  /** Known to stand in a queue; otherwise it may hold its lock in the name's row. */
  queued: boolean;
  /** It is alone when it holds the lock, and leaves no minimum hold behind: hand-over.sql will do. */
  readonly simple: boolean;
}

/** So many names are remembered. */
const MOST_NAMES = 10_000;

export class Requests {
  /** By request id. */
  readonly #requests = new Map<string, Request>();
  /** How we last left each name: it decides which statement asks for the lock first, never whether it is granted. */
  readonly #lastSeen = new Map<string, "free" | "contended">();
  readonly #events: StoreEvents;
  readonly #listener: WakeupListener;

  constructor(events: StoreEvents, listener: WakeupListener) {
    this.#events = events;
    this.#listener = listener;
  }

  get(requestId: string): Request | undefined {
    return this.#requests.get(requestId);
  }

  add({ requestId, name, mode, minHoldMs }: LeaseRequest, commands: CommandQueue): Request {
    const simple = mode === "exclusive" && minHoldMs === 0;
    const request: Request = { name, commands, locks: undefined, wakeupLock: null, queued: false, simple };
    this.#requests.set(requestId, request);
    return request;
  }

  /** "free": the name's row is there, and nobody stood in it. "contended": others waited for the name. */
  lastSeen(name: string): "free" | "contended" | undefined {
    return this.#lastSeen.get(name);
  }

  remember(name: string, seen: "free" | "contended"): void {
    this.#lastSeen.delete(name);
    this.#lastSeen.set(name, seen);
    if (this.#lastSeen.size > MOST_NAMES) this.#lastSeen.delete(this.#lastSeen.keys().next().value ?? "");
  }

  /** The request is over. Unless its wake-up lock was `released`, the lock serves another request. */
  end(requestId: string, released: boolean): void {
    const request = this.#requests.get(requestId);
    this.#requests.delete(requestId);
    this.#listener.end(requestId);
    if (request?.locks === undefined || request.wakeupLock === null) return;
    if (released) request.locks.released(request.wakeupLock);
    else request.locks.reuse(request.wakeupLock);
    this.#listener.released(request.wakeupLock);
  }

  /** How a request stands in its queue, from a row of state.sql. Begins or ends listening for its grant. */
  stateOf(requestId: string, row: Row, ttl: { readonly ttlMs: number; readonly pendingTtlMs: number }): Answer {
    const request = this.#requests.get(requestId);
    if (request !== undefined) request.queued = true;
    const token = tokenOf(row);
    if (token !== null) {
      this.#listener.end(requestId);
      return { state: "held", token, ttlMs: ttl.ttlMs };
    }
    if (request !== undefined) this.#listener.wait(requestId, request.name, text(row["wakeup_lock"]));
    const recheck = row["recheck_us"];
    const recheckMs = recheck === null ? null : Math.ceil(millis(recheck));
    const holder = row["holder"] === null ? undefined : clientOf(row["holder"]);
    return { state: "pending", ttlMs: ttl.pendingTtlMs, recheckMs, holder };
  }

  /** Tells requests of this process that a transaction of ours granted them; those of others are woken by their lock. */
  tellGranted(rows: readonly Row[], except?: string): void {
    for (const row of rows) {
      const requestId = text(row["request_id"]);
      const token = tokenOf(row);
      if (requestId === except || token === null || !this.#requests.has(requestId)) continue;
      this.#listener.end(requestId);
      this.#events.granted(requestId, token);
    }
  }

  /** Holders of this name were stolen from or evicted: those of this process ask how they stand. */
  checkName(name: string, except?: string): void {
    for (const [requestId, request] of this.#requests) {
      if (request.name === name && requestId !== except) this.#events.check(requestId);
    }
  }
}

/** Builds a packet with the request's wake-up lock, taken from the session that is about to send it. */
export function withWakeupLock(request: Request, locks: WakeupLocks, build: (lock: string | null) => Packet): Packet {
  if (request.locks === locks) return build(request.wakeupLock);
  const taken = locks.take();
  request.locks = taken === undefined ? undefined : locks;
  request.wakeupLock = taken?.lock ?? null;
  const packet = build(request.wakeupLock);
  return taken?.first === undefined ? packet : together(taken.first, packet);
}
