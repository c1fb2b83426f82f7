/** The queue of one name. It applies the rule of `queue.ts` incrementally, so no operation depends on the queue's length. */
import type { Wish } from "../../core/contract/queue.ts";

interface Link<Request> {
  readonly request: Request;
  previous: Link<Request> | undefined;
  next: Link<Request> | undefined;
  isHeld: boolean;
}

export class RequestQueue<Request extends Wish> {
  /** The number of released holds that `minHoldMs` keeps. */
  kept = 0;
  /** No lease expires before this monotonic instant. */
  earliestEndMs: number = Infinity;
  readonly #links = new Map<Request, Link<Request>>();
  /** The number of holders for each limit. An exclusive holder has the limit 1. */
  readonly #limits = new Map<number, number>();
  #first: Link<Request> | undefined;
  #last: Link<Request> | undefined;
  #firstPending: Link<Request> | undefined;
  #held = 0;

  get first(): Request | undefined {
    return this.#first?.request;
  }

  get firstPending(): Request | undefined {
    return this.#firstPending?.request;
  }

  *[Symbol.iterator](): Generator<Request> {
    for (let link = this.#first; link !== undefined; link = link.next) yield link.request;
  }

  /** Whether `wish` may be held together with the current holders. */
  admits(wish: Wish): boolean {
    return this.#held === 0 || this.#held < Math.min(limitOf(wish), ...this.#limits.keys());
  }

  /** `atFront` requires that nothing is held. */
  add(request: Request, atFront: boolean): void {
    const link: Link<Request> = { request, previous: undefined, next: undefined, isHeld: false };
    const next = atFront ? this.#first : undefined;
    this.#join(atFront ? undefined : this.#last, link);
    this.#join(link, next);
    this.#links.set(request, link);
    if (atFront || this.#firstPending === undefined) this.#firstPending = link;
  }

  /** Marks the first pending request as held and returns it, if the rule allows that. */
  grantNext(): Request | undefined {
    const link = this.#firstPending;
    if (link === undefined || !this.admits(link.request)) return undefined;
    link.isHeld = true;
    this.#count(link.request, 1);
    this.#firstPending = link.next;
    return link.request;
  }

  /** Safe during iteration. */
  remove(request: Request): void {
    const link = this.#links.get(request);
    if (link === undefined) return;
    this.#links.delete(request);
    this.#join(link.previous, link.next);
    if (link.isHeld) this.#count(request, -1);
    if (this.#firstPending === link) this.#firstPending = link.next;
  }

  #join(previous: Link<Request> | undefined, next: Link<Request> | undefined): void {
    if (previous === undefined) this.#first = next;
    else previous.next = next;
    if (next === undefined) this.#last = previous;
    else next.previous = previous;
  }

  #count(holder: Wish, change: number): void {
    const limit = limitOf(holder);
    const count = (this.#limits.get(limit) ?? 0) + change;
    if (count === 0) this.#limits.delete(limit);
    else this.#limits.set(limit, count);
    this.#held += change;
  }
}

function limitOf({ mode, limit }: Wish): number {
  return mode === "exclusive" ? 1 : limit;
}
