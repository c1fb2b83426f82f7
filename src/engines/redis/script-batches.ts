/**
 * Lets the requests and releases of one turn of the event loop share commands. Calls on one key keep their order, whatever
 * their scripts. See docs/design/redis.md.
 */
import { Batcher } from "../../runtime/batcher.ts";
import { nextTick } from "../../runtime/clock.ts";
import type { Item, ScriptRunner } from "./script-runner.ts";

/** Small enough that the server works on one command while the client prepares the next. */
const MAX_BATCH = 16;

export interface BatchedItem extends Item {
  /** The first argument of the script, which all items of a batch share. */
  readonly head: string;
}

type Verb = "request" | "release";
type Send = (items: readonly BatchedItem[]) => Promise<readonly unknown[]>;

type Lane = Batcher<BatchedItem, unknown>;

export class ScriptBatches {
  readonly #runner: ScriptRunner;
  readonly #lanes: Record<Verb, Lane>;
  #inFlight = 0;

  constructor(runner: ScriptRunner, senders: Record<Verb, Send>) {
    this.#runner = runner;
    const answered = (): void => void this.#inFlight--;
    const laneOf = (verb: Verb): Lane => {
      const send: Send = (items) => {
        const answers = senders[verb](items);
        this.#inFlight++;
        answers.then(answered, answered);
        return answers;
      };
      const schedule = (flush: () => void): void => (this.#inFlight === 0 ? flush() : nextTick(flush));
      return new Batcher({ maxSize: MAX_BATCH, send, schedule, retrySeparately: runner.mayBeOneItem });
    };
    this.#lanes = { request: laneOf("request"), release: laneOf("release") };
  }

  /** Sends the call immediately if nothing is in flight. Otherwise it waits for the end of the turn or a full batch. */
  call(verb: Verb, item: BatchedItem): Promise<unknown> {
    const own = this.#lanes[verb];
    const other = this.#lanes[verb === "request" ? "release" : "request"];
    if (other.some(({ key }) => key === item.key)) other.flush();
    if (own.some(({ head, key }) => head !== item.head || (this.#runner.isSharded && key !== item.key))) own.flush();
    return own.add(item);
  }

  /** Must precede any command that may not overtake earlier calls. */
  flush(): void {
    this.#lanes.request.flush();
    this.#lanes.release.flush();
  }
}
