/**
 * Batches votes and releases, in order, because the overhead of a command exceeds its work. Calls to an idle node are sent
 * immediately, others at the end of the event loop turn. Unlike the shared `Batcher`, it creates no promise per call.
 */
import { setImmediate } from "../../runtime/clock.ts";
import { RedisReplyError } from "../../clients/redis/errors.ts";

/** Small enough that the node runs one batch while the client prepares the next, and serves other clients in between. */
const MAX_BATCH_SIZE = 16;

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

export class VoteBatches {
  readonly #send: (calls: readonly VoteCall[]) => Promise<readonly string[]>;
  #calls: VoteCall[] = [];
  #inFlight = 0;
  #endsWithTurn = false;

  /** `send` resolves to the answers, in order. */
  constructor(send: (calls: readonly VoteCall[]) => Promise<readonly string[]>) {
    this.#send = send;
  }

  /** With `withNext`, the call waits for the others of this turn even if the node is idle. */
  add(call: VoteCall, withNext = false): void {
    this.#calls.push(call);
    if (this.#calls.length >= MAX_BATCH_SIZE) this.flush();
    else if (this.#endsWithTurn) return;
    else if (this.#inFlight === 0 && !withNext) this.flush();
    else {
      this.#endsWithTurn = true;
      if (ending.push(this.#endTurn) === 1) setImmediate(endTurn);
    }
  }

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
    this.#inFlight++;
    this.#send(calls).then(
      (answers) => {
        this.#inFlight--;
        for (let n = 0; n < calls.length; n++) calls[n]?.done(answers[n] ?? "");
      },
      (error: unknown) => {
        this.#inFlight--;
        // An error on one name must not fail the others. Repeating a call is safe.
        if (calls.length > 1 && error instanceof RedisReplyError) for (const each of calls) this.#run([each]);
        else for (const { failed } of calls) failed(error);
      },
    );
  }
}
