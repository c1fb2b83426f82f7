/** The clients of examples/service and their load balancer. They record every response. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Replica, Status } from "./service.ts";

const ORDER_INTERVAL_MS = 200;
/** One order in this many is sent to three replicas at once. */
const CONTENDED_EVERY = 4;
const RETRY_DELAY_MS = 5_000;

export interface Exchange {
  readonly order: number;
  readonly status: Status;
  /** The replica that accepted the request. */
  readonly replica: Replica | undefined;
  readonly startMs: number;
  readonly endMs: number;
}

export const isPaid = (status: Status): boolean => status === 200 || status === 201;

export class Traffic {
  /** The replicas that receive requests. */
  readonly replicas = new Set<Replica>();
  readonly exchanges: Exchange[] = [];
  /** The orders whose clients are still trying. */
  readonly unpaid = new Set<number>();
  readonly #timer = setInterval(() => void this.#placeOrder(), ORDER_INTERVAL_MS);
  #orders = 0;
  #requests = 0;
  #isAbandoned = false;

  newOrder(): number {
    return ++this.#orders;
  }

  /** Sends one request to the first of `replicas` that accepts it. */
  async pay(order: number, replicas: readonly Replica[]): Promise<Status> {
    const startMs = Date.now();
    let outcome: Pick<Exchange, "status" | "replica"> = { status: "refused", replica: undefined };
    for (const replica of replicas) {
      const status = await replica.pay(order);
      if (status === "refused") continue;
      outcome = { status, replica };
      break;
    }
    this.exchanges.push({ order, ...outcome, startMs, endMs: Date.now() });
    return outcome.status;
  }

  stopOrdering(): void {
    clearInterval(this.#timer);
  }

  abandon(): void {
    this.stopOrdering();
    this.#isAbandoned = true;
  }

  async #placeOrder(): Promise<void> {
    if (this.#orders === 0 && this.replicas.size === 0) return;
    const order = this.newOrder();
    const length = order % CONTENDED_EVERY === 0 ? 3 : 1;
    this.unpaid.add(order);
    while (!this.#isAbandoned) {
      const statuses = await Promise.all(Array.from({ length }, () => this.pay(order, this.#roundRobin())));
      if (statuses.some(isPaid)) break;
      await sleep(RETRY_DELAY_MS);
    }
    this.unpaid.delete(order);
  }

  #roundRobin(): Replica[] {
    const replicas = [...this.replicas];
    const first = this.#requests++ % replicas.length;
    return [...replicas.slice(first), ...replicas.slice(0, first)];
  }
}
