/**
 * What one client does: several lanes that lock, write, wait, give up and release, each choosing by its own dice, and telling
 * the history everything. Runs in a process of its own, or beside others in one.
 */
import { sleep, type Clock } from "../../../src/runtime/clock.ts";
import {
  EngineUnavailableError,
  HoldfastError,
  LockLostError,
  type HeldLock,
  type LockManager,
  type Traits,
} from "../../../src/index.ts";
import type { HistoryRecorder, RecordedRequest } from "../../../engine-kit/history/index.ts";
import { Dice } from "./dice.ts";

/** The guarded thing: says whether the write was taken. */
export type Register = (resource: string, token: bigint, write: string) => Promise<boolean>;

export interface WorkerSetting {
  readonly seed: number;
  readonly lanes: number;
  readonly ttlMs: number;
  readonly traits: Traits;
}

export const PERMITS = 3;
const ACCOUNTS = 4;
/** What the lanes lock: something to read and write, permits, and guarded things. */
export const NAMES = ["page", "pool", ...Array.from({ length: ACCOUNTS }, (_, n) => `account-${n}`)];
/** Between two looks at a lock that is held. */
const LOOK_EVERY_MS = 40;

const FINAL_CHECK_MS = 30_000;

class GaveUp extends Error {}

interface Wish {
  readonly name: string;
  readonly mode: "exclusive" | "shared";
  readonly limit: number | undefined;
}

export class Worker {
  /** Errors that no user should ever see. */
  readonly surprises: string[] = [];
  readonly #locks: LockManager;
  readonly #clock: Clock;
  readonly #recorder: HistoryRecorder;
  readonly #register: Register;
  readonly #setting: WorkerSetting;
  /** What a burst holds on to: a lock that nobody has a handle of is given up. */
  readonly #kept: HeldLock[] = [];
  readonly #line = new Map<string, Promise<() => Promise<void>>>();
  /** When each pending request was made, oldest first. */
  readonly #pending = new Map<RecordedRequest, number>();
  #over = false;
  #lanes: Promise<unknown> = Promise.resolve();

  constructor(locks: LockManager, clock: Clock, recorder: HistoryRecorder, register: Register, setting: WorkerSetting) {
    this.#locks = locks;
    this.#clock = clock;
    this.#recorder = recorder;
    this.#register = register;
    this.#setting = setting;
  }

  /** When the oldest pending request was made, or `Infinity`. */
  get waitingSinceMs(): number {
    return this.#pending.values().next().value ?? Infinity;
  }

  start(): void {
    const { lanes, seed } = this.#setting;
    const running = Array.from({ length: lanes }, (_, lane) => this.#work(new Dice(seed * 100 + lane)));
    this.#lanes = Promise.all(running);
  }

  /** No new work; resolves when everything under way has its answer. */
  async finish(): Promise<void> {
    this.#over = true;
    await this.#lanes;
  }

  /**
   * Asks for many names at once, from number `first` on, beside everything else, and returns how many it did not get. `keeps`: they are held
   * when it resolves, for somebody who kills this client then. The history does not tell of them.
   */
  async burst(first: number, names: number, keeps: boolean): Promise<number> {
    const ttlMs = this.#ttlMs;
    const waitMs = this.#over ? FINAL_CHECK_MS : 4 * ttlMs;
    const outcomes = await Promise.allSettled(
      Array.from({ length: names }, async (_, index) => {
        const lock = await this.#locks.acquire(`burst-${first + index}`, { ttlMs, waitMs });
        if (keeps) this.#kept.push(lock);
        else await lock.release();
      }),
    );
    for (const outcome of outcomes) {
      if (outcome.status === "rejected" && !(outcome.reason instanceof HoldfastError)) {
        this.surprises.push(String(outcome.reason));
      }
    }
    return outcomes.filter(({ status }) => status === "rejected").length;
  }

  /** Evicts whoever holds something at this moment. Nobody else gets it before the evicted ones have noticed, or have to. */
  async evict(): Promise<void> {
    const { ttlMs } = this.#setting;
    for (const name of NAMES) {
      const { held } = await this.#locks.query({ name });
      for (const { token } of held) if (token !== null) await this.#locks.evict(name, token, { graceMs: ttlMs });
    }
  }

  /** Asks for `name` and resolves when it is seen in the queue behind `ahead` others; the first one when it holds. */
  async queueUp(name: string, ahead: number): Promise<void> {
    const request = this.#recorder.request({ name });
    const held = this.#locks.acquire(name, { ttlMs: this.#ttlMs }).then((lock) => {
      request.granted(lock);
      return () => this.#release(lock, request);
    });
    held.catch((error: unknown) => request.refused(nameOf(error)));
    this.#line.set(name, held);
    if (ahead === 0) await held;
    else if (this.#setting.traits.fair) {
      for (;;) {
        const queue = await this.#locks.query({ name }).catch(unlessUnavailable);
        if (queue !== undefined && queue.held.length + queue.pending.length > ahead) break;
        await sleep(this.#clock, 20);
      }
      request.queued();
    }
  }

  /** Resolves when it has been served and has released what `queueUp` asked for. */
  async leave(name: string): Promise<void> {
    const release = await this.#line.get(name);
    await sleep(this.#clock, 5);
    await release?.();
  }

  /** The final checks must not depend on the speed of the machine. Redlock is deployed with a short `maxTtlMs`. */
  get #ttlMs(): number {
    const { ttlMs, traits } = this.#setting;
    return this.#over && traits.engine !== "redlock" ? FINAL_CHECK_MS : ttlMs;
  }

  async #work(dice: Dice): Promise<void> {
    while (!this.#over) {
      const wish = this.#wish(dice);
      const request = this.#recorder.request(wish);
      let lock: HeldLock | null = null;
      try {
        this.#pending.set(request, this.#clock.monotonicMs());
        lock = await this.#acquire(wish, dice).finally(() => this.#pending.delete(request));
        if (lock === null) request.refused("busy");
      } catch (error) {
        request.refused(nameOf(error));
        if (!(error instanceof HoldfastError || error instanceof GaveUp)) this.surprises.push(String(error));
        await this.#pause(dice.between(20, 150)); // an engine that is away need not be asked all the time
      }
      if (lock !== null) await this.#inside(lock, wish, request, dice);
      await this.#pause(dice.between(0, 6));
    }
  }

  #wish(dice: Dice): Wish {
    const { shared, limits } = this.#setting.traits;
    const kind = dice.next();
    if (shared && kind < 0.3)
      return { name: "page", mode: dice.chance(0.3) ? "exclusive" : "shared", limit: undefined };
    if (limits && kind < 0.55) return { name: "pool", mode: "shared", limit: PERMITS };
    return { name: `account-${dice.whole(ACCOUNTS)}`, mode: "exclusive", limit: undefined };
  }

  async #acquire({ name, mode, limit }: Wish, dice: Dice): Promise<HeldLock | null> {
    const { ttlMs } = this.#setting;
    const how = dice.next();
    const lock = limit === undefined ? this.#recipe(name, mode) : this.#locks.semaphore(name, { permits: limit });
    if (how < 0.1) return await lock.tryAcquire({ ttlMs });
    if (how < 0.3) return await lock.acquire({ ttlMs, waitMs: dice.between(0, ttlMs / 2) });
    if (how < 0.4) {
      const giveUp = new AbortController();
      const timer = this.#clock.after(dice.between(0, ttlMs / 2), () => giveUp.abort(new GaveUp("gave up")));
      try {
        return await lock.acquire({ ttlMs, signal: giveUp.signal });
      } finally {
        timer.cancel();
      }
    }
    return await lock.acquire({ ttlMs });
  }

  #recipe(name: string, mode: "exclusive" | "shared") {
    if (!this.#setting.traits.shared) return this.#locks.mutex(name);
    const { read, write } = this.#locks.readWriteLock(name);
    return mode === "shared" ? read : write;
  }

  async #inside(lock: HeldLock, { name, mode }: Wish, request: RecordedRequest, dice: Dice): Promise<void> {
    request.granted(lock);
    lock.signal.addEventListener("abort", () => request.lost(lossOf(lock.signal.reason)), { once: true });
    const { ttlMs } = this.#setting;
    const untilMs = this.#clock.monotonicMs() + (dice.chance(0.03) ? dice.between(0, 2 * ttlMs) : dice.between(0, 15));
    const writes = mode === "exclusive" && dice.chance(0.6);
    if (writes) await this.#write(lock, name, request);
    while (lock.isHeld() && this.#clock.monotonicMs() < untilMs) {
      await this.#pause(Math.max(0, Math.min(LOOK_EVERY_MS, untilMs - this.#clock.monotonicMs())));
      if (!lock.signal.aborted) request.look(lock);
    }
    // A holder that did not look, or was stopped after it had: its token must not be taken once a later one was.
    if (writes && dice.chance(0.5)) await this.#write(lock, name, request);
    await this.#release(lock, request);
    if (dice.chance(0.05)) await lock.release(); // twice harms nobody
    if (writes && dice.chance(0.05)) await this.#write(lock, name, request);
  }

  async #write(lock: HeldLock, name: string, request: RecordedRequest): Promise<void> {
    const writing = request.writing(name);
    writing.done(await this.#register(name, lock.token, writing.write));
  }

  async #release(lock: HeldLock, request: RecordedRequest): Promise<void> {
    request.releasing();
    await lock.release();
    request.released();
  }

  #pause(ms: number): Promise<void> {
    return sleep(this.#clock, ms);
  }
}

function lossOf(reason: unknown): string {
  return reason instanceof LockLostError ? reason.reason : String(reason);
}

function nameOf(error: unknown): string {
  return error instanceof HoldfastError ? error.code : error instanceof GaveUp ? "gave up" : String(error);
}

/** The last fault may still have its effects. */
function unlessUnavailable(error: unknown): undefined {
  if (!(error instanceof EngineUnavailableError)) throw error;
}
