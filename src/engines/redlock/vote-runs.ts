/**
 * Votes and releases go to a node in few runs of one script: for client and server a command costs more than what it does. To a
 * node that has nothing else to do they go at once, otherwise together at the end of the turn of the event loop. A release that
 * nobody waits for goes with the next vote. All are carried out in the order in which they were made.
 *
 * The shared `Batcher` schedules a batch once, for its first item. Here a later call must be able to send it sooner.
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

/** What is sent when this turn ends. Not with the next tick: the answers of several nodes that are here already are read first. */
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
  /** While calls wait that nobody waits for, the process does not end. */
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

  /** For a call that nobody waits for. It is sent within `PATIENCE_MS` + `extraMs`. */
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

  /** Sends now what has been gathered: also before a command that must not overtake it. */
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
        // What is wrong with one name must not fail the others. A call that was carried out may be carried out again.
        if (calls.length > 1 && error instanceof RedisReplyError) for (const each of calls) this.#run([each]);
        else for (const { failed } of calls) failed(error);
      },
    );
  }
}
