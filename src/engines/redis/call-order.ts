/**
 * Keeps the calls on one key in order. Pipelining does not: a command that the server refuses with NOSCRIPT or a redirection is
 * sent again, and the one behind it may have succeeded by then. See docs/design/redis.md.
 */
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Lane, ScriptBatches } from "./script-batches.ts";
import { type Item, MAX_ITEMS } from "./script-runner.ts";

/** Requests that wait for earlier calls, and then share one command. */
interface Group {
  readonly items: Item[];
  readonly earlier: Set<Promise<unknown>>;
  readonly answers: Promise<readonly unknown[]>;
}

/** Each promise settles when all calls of its kind have been answered. */
interface Unanswered {
  requests: Promise<unknown> | undefined;
  removals: Promise<unknown> | undefined;
  /** The group that is still open to further requests. */
  group: Group | undefined;
}

export class CallOrder {
  readonly #batches: ScriptBatches;
  readonly #lane: Lane;
  readonly #keys = new Map<string, Unanswered>();

  /** `lane` is that of the requests. */
  constructor(batches: ScriptBatches, lane: Lane) {
    this.#batches = batches;
    this.#lane = lane;
  }

  /**
   * Sends a request once the earlier requests for its key have been answered. Unless it `queues`, it waits for earlier removals too.
   * A request that queues may overtake a release, which then grants it.
   */
  request<T>(item: Item, queues: boolean, read: (answer: unknown) => T | Promise<T>): Promise<T> {
    const calls = this.#callsOn(item.key);
    const removals = queues ? undefined : calls.removals;
    if (calls.requests === undefined && removals === undefined) {
      const answered = this.#batches.call(this.#lane, item, read);
      this.#track(item.key, calls, "requests", answered);
      return answered;
    }
    const group = calls.group ?? this.#openGroup(item.key, calls);
    if (removals !== undefined) group.earlier.add(removals);
    const index = group.items.push(item) - 1;
    if (group.items.length === MAX_ITEMS) calls.group = undefined;
    return group.answers.then((answers) => read(answers[index]));
  }

  /** Records a release, withdrawal or eviction. A release never waits, because that would delay the handoff. */
  removal<T>(key: string, answered: Promise<T>): Promise<T> {
    const calls = this.#callsOn(key);
    const latest = (): Promise<T> => answered;
    this.#track(key, calls, "removals", calls.removals?.then(latest, latest) ?? answered);
    return answered;
  }

  /** Resolves when the calls made so far on `keys` (default: all) have settled. Undefined if there are none. */
  settled(keys: Iterable<string> = this.#keys.keys()): Promise<unknown> | undefined {
    const earlier = Array.from(keys, (key) => this.#keys.get(key)).flatMap((calls) =>
      [calls?.requests, calls?.removals].filter((each) => each !== undefined),
    );
    return earlier.length === 0 ? undefined : Promise.allSettled(earlier);
  }

  #openGroup(key: string, calls: Unanswered): Group {
    const items: Item[] = [];
    const earlier = new Set([calls.requests ?? Promise.resolve()]);
    const send = async (): Promise<readonly unknown[]> => {
      try {
        for (const call of earlier) await call.catch(rethrowOutage);
      } finally {
        if (calls.group?.items === items) calls.group = undefined;
      }
      return await this.#batches.callTogether(this.#lane, items);
    };
    const group = { items, earlier, answers: send() };
    calls.group = group;
    this.#track(key, calls, "requests", group.answers);
    return group;
  }

  #callsOn(key: string): Unanswered {
    let calls = this.#keys.get(key);
    if (calls === undefined) {
      calls = { requests: undefined, removals: undefined, group: undefined };
      this.#keys.set(key, calls);
    }
    return calls;
  }

  #track(key: string, calls: Unanswered, kind: "requests" | "removals", answered: Promise<unknown>): void {
    calls[kind] = answered;
    const forget = (): void => {
      if (calls[kind] !== answered) return;
      calls[kind] = undefined;
      if ((calls.requests ?? calls.removals) === undefined) this.#keys.delete(key);
    };
    answered.then(forget, forget);
  }
}

/** Otherwise each group would wait for a timeout of its own. */
function rethrowOutage(error: unknown): void {
  if (error instanceof EngineUnavailableError) throw error;
}
