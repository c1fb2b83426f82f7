/** Requests or releases that share one command, and one promise for its reply. */
import type { Delivery } from "../../core/contract/lease-store.ts";
import { toEngineError } from "./errors.ts";
import type { RunOptions, ScriptRunner } from "./script-runner.ts";

export type CallKind = "request" | "release";

export interface Call {
  readonly key: string;
  readonly requestId: string;
  /** The rest of the script's argument; see `ArgumentEncoder`. */
  readonly terms: string;
  readonly isSteal: boolean;
  /** Only for a request. */
  readonly delivery: Delivery | undefined;
}

const RELEASE: RunOptions = { isRetriedByCaller: true };

export class CallBatch {
  readonly kind: CallKind;
  readonly #runner: ScriptRunner;
  readonly #calls: Call[] = [];
  readonly #answers = Promise.withResolvers<readonly unknown[]>();

  constructor(runner: ScriptRunner, kind: CallKind) {
    this.#runner = runner;
    this.kind = kind;
  }

  get size(): number {
    return this.#calls.length;
  }

  /** One answer per call. It never rejects: the answer to a call that has failed is its error. */
  get answers(): Promise<readonly unknown[]> {
    return this.#answers.promise;
  }

  /** Returns the index of the call's answer. */
  add(call: Call): number {
    return this.#calls.push(call) - 1;
  }

  /** Must be called once. If one name may have caused a failure, the calls are repeated separately. */
  send(): void {
    // A name can refer to its batch for long, which must not keep the other names' requests from being collected young.
    const calls = this.#calls.splice(0);
    const { resolve } = this.#answers;
    const runAlone = (call: Call): Promise<unknown> => this.#run([call]).then(([answer]) => answer, toEngineError);
    this.#run(calls).then(resolve, (error: unknown) => {
      // Asked for a single name too, because the marker of a request reveals a service that has been sharded since.
      const isRepeated = this.#runner.mayBeOneItem(error) && calls.some(({ key }) => key !== calls[0]?.key);
      resolve(isRepeated ? Promise.all(calls.map(runAlone)) : Array<unknown>(calls.length).fill(toEngineError(error)));
    });
  }

  #run(calls: readonly Call[]): Promise<readonly unknown[]> {
    const keys = calls.map(({ key }) => key) as [string, ...string[]];
    // An id alone repeats the previous terms, which halves the command.
    const args = calls.map(({ requestId, terms }, n) =>
      n > 0 && terms === calls[n - 1]?.terms ? requestId : requestId + terms,
    );
    return this.#runner.run(this.kind, keys, args, this.kind === "request" ? requestOptions(calls) : RELEASE);
  }
}

function requestOptions(calls: readonly Call[]): RunOptions {
  return {
    isReplicated: true,
    isResent: true,
    unanswered: () => calls.forEach(({ delivery }) => delivery?.unanswered()),
    refused: (error) => calls.forEach(({ delivery }) => delivery?.refused(error)),
  };
}
