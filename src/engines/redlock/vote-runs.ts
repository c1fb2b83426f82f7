/**
 * Batches votes and releases, in order, because the overhead of a command exceeds its work. Calls to an idle node are
 * sent immediately, others at the end of the event loop turn. The shared `Batcher` does not fit, because a later call
 * must be able to send a deferred batch sooner.
 */
import { type Clock, setImmediate, type Timer } from "../../runtime/clock.ts";
import { RedisReplyError } from "../../clients/redis/errors.ts";

/** Enough to be worth a run, few enough that the node works on one while we make the next, and serves others in between. */
const LARGEST_RUN = 16;
/** After this long, a deferred call is sent alone. */
const PATIENCE_MS = 2;

/** One vote or release: see vote.lua. */
export interface VoteCall {
  /** Key of the record of the name. */
  readonly key: string;
  readonly args: readonly string[];
  readonly done: (answer: string) => void;
  readonly failed: (error: unknown) => void;
}

/** The batches to send when this turn ends. `nextTick` would run before the responses of other nodes have been read. */
let ending: (() => void)[] = [];

function endTurn(): void {
  const runs = ending;
  ending = [];
  for (const send of runs) send();
}

export class VoteRuns {
  readonly #send: (calls: readonly VoteCall[]) => Promise<readonly string[]>;
  readonly #clock: Clock;
  #calls: VoteCall[] = [];
  #dueMs = 0;
  #underWay = 0;
  #endsWithTurn = false;
  /** Keeps the process alive while calls are deferred. */
  #alive: Timer | undefined;

  /** `send` resolves to the answers, in order. */
  constructor(clock: Clock, send: (calls: readonly VoteCall[]) => Promise<readonly string[]>) {
    this.#clock = clock;
    this.#send = send;
  }

  add(call: VoteCall): void {
    this.#calls.push(call);
    if (this.#calls.length >= LARGEST_RUN) this.flush();
    else if (this.#endsWithTurn) return;
    else if (this.#underWay === 0) this.flush();
    else {
      this.#endsWithTurn = true;
      if (ending.push(this.#endTurn) === 1) setImmediate(endTurn);
    }
  }

  /** Defers a call for at most `PATIENCE_MS` + `extraMs`. */
  addLater(call: VoteCall, extraMs = 0): void {
    const dueMs = this.#clock.monotonicMs() + PATIENCE_MS + extraMs;
    if (this.#calls.push(call) === 1 || dueMs < this.#dueMs) this.#dueMs = dueMs;
    if (this.#calls.length >= LARGEST_RUN) this.flush();
    else if (this.#alive === undefined) {
      this.#alive = this.#clock.stayAlive();
      this.#clock.after(PATIENCE_MS, this.#flushIfDue);
    }
  }

  /** Removes a call that has not been sent yet. Returns whether it did. */
  cancel(call: VoteCall): boolean {
    const index = this.#calls.indexOf(call);
    if (index >= 0) this.#calls.splice(index, 1);
    return index >= 0;
  }

  /** The timer is not cancelled when calls are sent early, so it may find younger ones. */
  readonly #flushIfDue = (): void => {
    const leftMs = this.#dueMs - this.#clock.monotonicMs();
    if (this.#calls.length > 0 && leftMs >= 0.5) {
      this.#clock.after(Math.min(Math.round(leftMs), PATIENCE_MS), this.#flushIfDue);
      return;
    }
    this.#alive?.cancel();
    this.#alive = undefined;
    this.flush();
  };

  /** Sends the pending calls, for example before a command that must not overtake them. */
  flush(): void {
    const calls = this.#calls;
    if (calls.length === 0) return;
    this.#calls = [];
    this.#run(calls);
  }

  readonly #endTurn = (): void => {
    this.#endsWithTurn = false;
    this.flush();
  };

  #run(calls: readonly VoteCall[]): void {
    this.#underWay++;
    this.#send(calls).then(
      (answers) => {
        this.#underWay--;
        for (let n = 0; n < calls.length; n++) calls[n]?.done(answers[n] ?? "");
      },
      (error: unknown) => {
        this.#underWay--;
        // An error on one name must not fail the others. Repeating a call is safe.
        if (calls.length > 1 && error instanceof RedisReplyError) for (const each of calls) this.#run([each]);
        else for (const { failed } of calls) failed(error);
      },
    );
  }
}
