/** The queue of one name. No operation depends on the queue's length. */
import { HolderSummary, type QueueRequest } from "../../core/contract/queue.ts";

interface Link<Request> {
  readonly request: Request;
  previous: Link<Request> | undefined;
  next: Link<Request> | undefined;
  isHeld: boolean;
}

export interface Linked<Request> extends QueueRequest {
  /** Its place while it is in a queue. Only `RequestQueue` uses this. */
  link: Link<Request> | undefined;
}

export class RequestQueue<Request extends Linked<Request>> {
  /** The number of released holds that `minHoldMs` keeps. */
  kept = 0;
  /** No lease expires before this monotonic instant. */
  earliestEndMs: number = Infinity;
  readonly holders: HolderSummary = new HolderSummary();
  #first: Link<Request> | undefined;
  #last: Link<Request> | undefined;
  #firstPending: Link<Request> | undefined;

  get first(): Request | undefined {
    return this.#first?.request;
  }

  get firstPending(): Request | undefined {
    return this.#firstPending?.request;
  }

  *[Symbol.iterator](): Generator<Request> {
    for (let link = this.#first; link !== undefined; link = link.next) yield link.request;
  }

  *pending(): Generator<Request> {
    for (let link = this.#firstPending; link !== undefined; link = link.next) yield link.request;
  }

  /** `atFront` requires that nothing is held. */
  add(request: Request, atFront: boolean): void {
    const link: Link<Request> = { request, previous: undefined, next: undefined, isHeld: false };
    const next = atFront ? this.#first : undefined;
    this.#join(atFront ? undefined : this.#last, link);
    this.#join(link, next);
    request.link = link;
    if (atFront || this.#firstPending === undefined) this.#firstPending = link;
  }

  /** Marks the first pending request as held and returns it, if the rule allows that. */
  grantNext(): Request | undefined {
    const link = this.#firstPending;
    if (link === undefined || !this.holders.admits(link.request)) return undefined;
    link.isHeld = true;
    this.holders.add(link.request);
    this.#firstPending = link.next;
    return link.request;
  }

  /** Safe during iteration. */
  remove(request: Request): void {
    const { link } = request;
    if (link === undefined) return;
    request.link = undefined;
    this.#join(link.previous, link.next);
    if (link.isHeld) this.holders.remove(request);
    if (this.#firstPending === link) this.#firstPending = link.next;
  }

  #join(previous: Link<Request> | undefined, next: Link<Request> | undefined): void {
    if (previous === undefined) this.#first = next;
    else previous.next = next;
    if (next === undefined) this.#last = previous;
    else next.previous = previous;
  }
}
