/**
 * Leader election on one name. The holder is the leader, and its fencing token is the term number. A successor is
 * elected only after the leader resigns or its deadline passes.
 */
import { isCausedBy } from "../../runtime/abort.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { ConfigError, LockLostError } from "../../runtime/errors.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import { valueProblem } from "../contract/name.ts";
import { handleFor, type HeldLock } from "./held-lock.ts";
import type { Hold } from "./hold.ts";
import { currentLeader, type Leader, observeLeader, type ObserveOptions, pause } from "./leader.ts";
import { checkName, checkObject, filled, LEASE_OPTIONS, type LeaseOptions, type Wanted } from "./options.ts";
import type { Requests } from "./requests.ts";

export interface CampaignOptions {
  /** Withdraws the candidate. Ignored after the election. */
  signal?: AbortSignal | undefined;
  /** Published with leadership, for example the leader's address: at most 4 KiB of UTF-8. Default: none. */
  value?: string | undefined;
}

export interface LeadOptions extends CampaignOptions {
  /** Withdraws a candidate, or aborts a leader's `term.signal`. `lead` then resolves. */
  signal: AbortSignal;
}

export interface Election {
  /**
   * Campaigns and runs `callback` in each term. Resigns and settles when the callback returns or throws, `signal`
   * aborts, or the manager shuts down gracefully. After a lost term it waits for the callback, ignores its error and
   * campaigns again. Retries while the store is unavailable, is read-only or rejects the credentials. `term.signal` aborts on loss, on shutdown and with
   * `signal`.
   */
  lead(callback: (term: HeldLock) => unknown, options: LeadOptions): Promise<void>;
  /**
   * Waits until elected and returns the term, which lasts until it is released or lost. Retries while the store is read-only or
   * rejects the credentials. Errors: as for `acquire`.
   */
  campaign(options?: CampaignOptions): Promise<HeldLock>;
  /** Returns the current leader, or null. */
  leader(): Promise<Leader | null>;
  /**
   * Yields the current leader and each new one, or null while there is none. Rapid changes may be merged. Polls every
   * `everyMs` unless the engine sends notifications. Ends on a graceful shutdown; throws `EngineUnavailableError` if
   * the store is unavailable. Retries while it is read-only or rejects the credentials.
   */
  observe(options: ObserveOptions): AsyncIterable<Leader | null>;
}

const FIRST_RETRY_MS = 100;
const LONGEST_RETRY_MS = 10_000;

export class QueueElection implements Election {
  readonly #requests: Requests;
  readonly #name: string;
  readonly #defaults: LeaseOptions;

  constructor(requests: Requests, name: string, defaults: LeaseOptions) {
    checkName(name);
    checkObject(defaults, LEASE_OPTIONS);
    this.#requests = requests;
    this.#name = name;
    this.#defaults = filled(requests.defaults, defaults ?? {});
    this.#check({});
  }

  async campaign(options: CampaignOptions = {}): Promise<HeldLock> {
    checkObject(options, ["signal", "value"]);
    return await this.#requests.handle(this.#name, this.#check(options ?? {}));
  }

  async lead(callback: (term: HeldLock) => unknown, options: LeadOptions): Promise<void> {
    if (typeof callback !== "function") throw new TypeError("lead requires a callback");
    checkObject(options, ["signal", "value"]);
    const { signal, value } = options ?? {};
    if (!(signal instanceof AbortSignal))
      throw new TypeError("lead requires the signal option, which ends the candidacy");
    const wanted = this.#check({ signal, value });
    while (!signal.aborted) {
      const hold = await this.#elected(wanted, signal);
      if (hold === null || (await this.#serve(hold, callback, signal))) return;
    }
  }

  async leader(): Promise<Leader | null> {
    return await currentLeader(this.#requests, this.#name);
  }

  observe(options: ObserveOptions): AsyncIterable<Leader | null> {
    return observeLeader(this.#requests, this.#name, options);
  }

  /** Stands until elected, also through an outage of the engine. Null when `signal` aborts. */
  async #elected(wanted: Wanted, signal: AbortSignal): Promise<Hold | null> {
    const { clock, keeper } = this.#requests;
    const retry = new Backoff(clock, FIRST_RETRY_MS, LONGEST_RETRY_MS);
    for (;;) {
      try {
        return await this.#requests.hold(this.#name, wanted);
      } catch (error) {
        if (signal.aborted || this.#requests.isShutdown(error)) return null;
        // A loss here: the term was over before it reached us.
        if (!(isRetryable(error) || error instanceof LockLostError)) throw error;
      }
      await keeper.during(pause(clock, retry.next(), signal, this.#requests.closing));
    }
  }

  /** One term. Resolves to whether it was the last. */
  async #serve(hold: Hold, callback: (term: HeldLock) => unknown, signal: AbortSignal): Promise<boolean> {
    const onAbort = (): void => hold.interrupt(signal.reason);
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      await this.#requests.runInside(hold, handleFor(hold), false, callback);
      return true;
    } catch (error) {
      const lost = hold.loss !== undefined || (!hold.released && !hold.isHeld());
      if (lost) return signal.aborted;
      if (signal.aborted && isCausedBy(error, signal.reason)) return true;
      // The manager is closing and has told the leader to end.
      if (hold.notice !== undefined && isCausedBy(error, hold.notice)) return true;
      throw error;
    } finally {
      signal.removeEventListener("abort", onAbort);
      await hold.release();
    }
  }

  #check({ signal, value }: CampaignOptions): Wanted {
    if (value !== undefined) {
      if (typeof value !== "string") throw new TypeError("value must be a string");
      const problem = valueProblem(value);
      if (problem !== undefined) throw new ConfigError(problem);
    }
    return {
      ...this.#requests.check(this.#name, { signal }, this.#defaults),
      isElection: true,
      isPatient: true,
      value,
    };
  }
}
