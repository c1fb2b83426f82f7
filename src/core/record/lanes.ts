/**
 * Limits how many records a connection works on at once. Each kind of call has a lane with slots of its own, so a burst
 * of one kind can neither delay nor starve another.
 */
import type { Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";

/** By the consequence of a delay: a lost lock, a blocked queue, a lost place in the queue, and a slow call. */
export const LANES = ["renewal", "release", "keep-alive", "request", "read"] as const;
export type Lane = (typeof LANES)[number];

/** A place in a lane. */
export interface Ticket {
  readonly issuedAtMs: number;
  /** Resolves to the lane that has given it a slot. */
  readonly admission: PromiseWithResolvers<LaneState>;
}

interface LaneState {
  readonly slots: number;
  readonly waiting: Set<Ticket>;
  running: number;
}

export class Lanes {
  readonly #clock: Clock;
  readonly #maxWaitMs: number;
  readonly #lanes: Readonly<Record<Lane, LaneState>>;

  constructor(clock: Clock, concurrency: number, maxWaitMs: number) {
    const lane = (slots: number): LaneState => ({ slots, waiting: new Set(), running: 0 });
    this.#clock = clock;
    this.#maxWaitMs = maxWaitMs;
    this.#lanes = {
      renewal: lane(2 * concurrency),
      release: lane(concurrency),
      "keep-alive": lane(concurrency),
      request: lane(concurrency),
      read: lane(concurrency),
    };
  }

  newTicket(): Ticket {
    return { issuedAtMs: this.#clock.monotonicMs(), admission: Promise.withResolvers() };
  }

  /** Runs `work` once it has a slot. Rejects with `EngineUnavailableError` if that takes too long. */
  async run<T>(lane: Lane, work: () => Promise<T>, ticket: Ticket = this.newTicket()): Promise<T> {
    this.#enqueue(ticket, this.#lanes[lane]);
    const state = await ticket.admission.promise;
    try {
      return await work();
    } finally {
      state.running--;
      this.#admit(state);
    }
  }

  /** Lets a ticket that is still waiting wait in `lane` too. It takes the first slot that becomes free. */
  alsoWaitIn(lane: Lane, ticket: Ticket): void {
    if (Object.values(this.#lanes).some(({ waiting }) => waiting.has(ticket))) this.#enqueue(ticket, this.#lanes[lane]);
  }

  /** How many round trips new work in `lane` would wait for a slot. */
  backlog(lane: Lane): number {
    return this.#lanes[lane].waiting.size / this.#lanes[lane].slots;
  }

  rejectWaiting(error: unknown): void {
    for (const { waiting } of Object.values(this.#lanes)) {
      for (const ticket of waiting) ticket.admission.reject(error);
      waiting.clear();
    }
  }

  #enqueue(ticket: Ticket, state: LaneState): void {
    state.waiting.add(ticket);
    this.#admit(state);
  }

  /** Running work has timeouts, so this is called often enough to expire tickets without a timer. */
  #admit(state: LaneState): void {
    for (const ticket of state.waiting) {
      if (state.running >= state.slots) return;
      for (const { waiting } of Object.values(this.#lanes)) waiting.delete(ticket);
      if (this.#clock.monotonicMs() - ticket.issuedAtMs > this.#maxWaitMs) {
        const problem = `the call waited more than ${this.#maxWaitMs} ms behind this client's other calls to the store`;
        ticket.admission.reject(new EngineUnavailableError(`${problem}. Reduce the number of concurrent calls.`));
      } else {
        state.running++;
        ticket.admission.resolve(state);
      }
    }
  }
}
