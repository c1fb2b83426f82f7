/** Injected bugs that appear only with unusual clients, or when two features are combined. */
import type { Answer, LeaseRequest } from "../../src/core/contract/lease-store.ts";
import { storing, Through, type WrongEngine } from "./wrong-engines.ts";

/** Optimistic concurrency: joins the queue only if the queue did not change for one round trip. */
class CompareAndSwap extends Through {
  override async request(request: LeaseRequest): Promise<Answer> {
    const version = async () => (await this.store.inspect(request.name))[0]?.token;
    let seen = await version();
    for (let current = await version(); current !== seen; current = await version()) seen = current;
    return await this.store.request(request);
  }
}

const usedNames = new Set<string>();

/** Has no server clock, so a connection considers an entry expired only after it has watched that entry itself. */
class ExpiresByObservation extends Through {
  readonly #observed = new Set<string>();

  override async request(request: LeaseRequest): Promise<Answer> {
    const isUnobserved = usedNames.has(request.name) && !this.#observed.has(request.name);
    usedNames.add(request.name);
    this.#observed.add(request.name);
    return isUnobserved && !request.wait ? { state: "busy" } : await this.store.request(request);
  }
}

export const WRONG_COMBINATIONS: readonly WrongEngine[] = [
  {
    mistake: "joining the queue is a compare-and-swap",
    store: storing(CompareAndSwap),
    caughtBy: ["L5/distant-client"],
  },
  {
    mistake: "only a connection that has watched an entry sees it expire",
    store: storing(ExpiresByObservation),
    caughtBy: ["L1/new-connection-after-lease", "minHoldMs/new-connection"],
  },
];
