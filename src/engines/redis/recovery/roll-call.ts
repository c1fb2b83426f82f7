/**
 * Answers the roll call after a flush: puts this process's held locks back, and then tells the marker. The server opens
 * with the last answer. See internals/design/recovery.md.
 */
import type { RedisClient } from "../../../clients/redis/index.ts";
import { Backoff } from "../../../runtime/backoff.ts";
import { sleep, systemClock } from "../../../runtime/clock.ts";
import type { RedisStoreOptions } from "../options.ts";
import { channelStarts } from "../wakeups.ts";
import type { CheckOptions } from "./marker.ts";
import type { Restorer } from "./restorer.ts";

const FIRST_RETRY_MS = 20;
const MAX_RETRY_MS = 1_000;
const ANSWER_ID_BYTES = 8;

type Answer = NonNullable<CheckOptions["answer"]>;

export class RollCall {
  readonly #redis: RedisClient;
  readonly #options: RedisStoreOptions;
  readonly #restorer: Restorer;
  readonly #sendAnswer: (answer: Answer) => Promise<unknown>;
  readonly #closing = new AbortController();
  /** The calls that are being answered, and their attempts in progress. */
  readonly #answers = new Set<Promise<void>>();
  readonly #attempts = new Set<Promise<boolean>>();
  #abstentions = 0;

  constructor(
    redis: RedisClient,
    options: RedisStoreOptions,
    restorer: Restorer,
    sendAnswer: (answer: Answer) => Promise<unknown>,
  ) {
    this.#redis = redis;
    this.#options = options;
    this.#restorer = restorer;
    this.#sendAnswer = sendAnswer;
  }

  /** Channels are shared by all databases and key prefixes of a server, which have markers of their own. */
  get name(): string {
    const { database, keyPrefix } = this.#redis;
    return `roll-call:${database}:${encodeURIComponent((keyPrefix + this.#options.prefix).toWellFormed())}`;
  }

  /** Each client has subscribed to one of them. */
  get channels(): string[] {
    return channelStarts(this.#redis, this.#options.prefix).map((start) => start + this.name);
  }

  heard(deadline: string): void {
    if (!/^\d+$/.test(deadline)) return;
    this.#restorer.requeuePending();
    const id = Buffer.from(this.#options.clock.randomBytes(ANSWER_ID_BYTES)).toString("hex");
    void listedIn(this.#answers, this.#answer({ deadline, id }));
  }

  /**
   * A holder has lost its lock, and needs time to stop. The roll calls so far get no answer, so the server stays closed
   * until their deadline.
   */
  abstain(): void {
    this.#abstentions++;
  }

  /** Resolves when the attempts to answer that are in progress have ended. */
  async attempted(): Promise<void> {
    await Promise.all(this.#attempts);
  }

  /** Makes a last attempt for each call that has no answer yet, because the other clients are waiting for it. */
  async finish(): Promise<void> {
    this.#closing.abort();
    await Promise.all(this.#answers);
  }

  async #answer(answer: Answer): Promise<void> {
    const { signal } = this.#closing;
    const untilMs = systemClock.monotonicMs() + this.#options.recoveryMs;
    const backoff = new Backoff(systemClock, FIRST_RETRY_MS, MAX_RETRY_MS);
    const abstentions = this.#abstentions;
    const hasAbstained = (): boolean => this.#abstentions > abstentions;
    while (!hasAbstained()) {
      const isLast = signal.aborted || systemClock.monotonicMs() >= untilMs;
      const hasEnded = await listedIn(this.#attempts, this.#attempt(answer, hasAbstained));
      if (hasEnded || isLast) return;
      await sleep(systemClock, backoff.next(), signal).catch(() => {});
    }
  }

  /** Resolves to false if it must be repeated. */
  async #attempt(answer: Answer, hasAbstained: () => boolean): Promise<boolean> {
    try {
      await this.#restorer.restoreHeld(answer.deadline);
      if (!hasAbstained()) await this.#sendAnswer(answer);
      return true;
    } catch {
      return false;
    }
  }
}

/** Keeps `work` in `list` until it has settled. */
export function listedIn<T>(list: Set<Promise<T>>, work: Promise<T>): Promise<T> {
  list.add(work);
  return work.finally(() => list.delete(work));
}
