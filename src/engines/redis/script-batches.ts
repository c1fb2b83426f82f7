/**
 * Requests and releases that are made in one turn of the event loop share a few runs of their scripts, because sending a
 * command costs more than what the command does. The first goes out at once, the others together at the end of the turn.
 * Calls on one key are carried out in the order in which they were made, whatever their scripts. See
 * docs/decisions/0009-redis-shared-runs.md.
 */
import { RedisReplyError } from "../../clients/redis/index.ts";
import type { Words, Written } from "./script-runner.ts";

/**
 * Most calls in one run: enough to save commands, few enough that the server works on one run while we prepare the next, and
 * serves other clients in between.
 */
const LARGEST_RUN = 16;

/** A script that takes several calls at once. */
export interface SharedScript {
  /** Runs it on the keys of the calls. `args`: the argument that all calls share, then those of each call. */
  readonly run: (keys: Words, args: Words) => Promise<Written>;
  /** The answers to `count` calls, in order, from the reply of a run. */
  readonly readAnswers: (reply: unknown, count: number) => readonly unknown[];
}

interface Call {
  readonly script: SharedScript;
  readonly shared: string;
  readonly key: string;
  readonly args: readonly string[];
  readonly resolve: (written: Written) => void;
  readonly reject: (error: unknown) => void;
}

export class ScriptBatches {
  readonly #severalKeys: boolean;
  /** The calls of this turn behind its first one; undefined between turns. */
  #gathered: Call[] | undefined;

  /** `severalKeys`: whether one run may have several keys. Not in a Cluster, where their slots may stand on different nodes. */
  constructor(severalKeys: boolean) {
    this.#severalKeys = severalKeys;
  }

  /** Resolves to the answer to this call. `shared` is the argument that all calls of one run have in common. */
  call(script: SharedScript, shared: string, key: string, args: readonly string[]): Promise<Written> {
    return new Promise((resolve, reject) => {
      const call = { script, shared, key, args, resolve, reject };
      if (this.#gathered === undefined) {
        this.#gathered = [];
        process.nextTick(this.#endTurn);
        run([call]);
      } else if (this.#gathered.push(call) === LARGEST_RUN) {
        this.flush();
      }
    });
  }

  /** Sends what has been gathered. Call it before a command that must not overtake the calls made before it. */
  flush(): void {
    if (this.#gathered === undefined || this.#gathered.length === 0) return;
    const gathered = this.#gathered;
    this.#gathered = [];
    const runs: Call[][] = [];
    for (const call of gathered) {
      const joined = this.#findRun(runs, call);
      if (joined === undefined) runs.push([call]);
      else joined.push(call);
    }
    for (const calls of runs) run(calls);
  }

  readonly #endTurn = (): void => {
    this.flush();
    this.#gathered = undefined;
  };

  /** The last run that the call fits into, unless a later run has another call on its key. */
  #findRun(runs: readonly Call[][], { script, shared, key }: Call): Call[] | undefined {
    for (let at = runs.length - 1; at >= 0; at--) {
      const run = runs[at] ?? [];
      const [first] = run;
      const fits = first?.script === script && first.shared === shared;
      if (fits && (this.#severalKeys || first.key === key)) return run;
      if (run.some((other) => other.key === key)) return undefined;
    }
    return undefined;
  }
}

function run(calls: readonly Call[]): void {
  const [first] = calls;
  if (first === undefined) return;
  const keys: [string, ...string[]] = [first.key];
  const args: [string, ...string[]] = [first.shared, ...first.args];
  for (let n = 1; n < calls.length; n++) {
    const { key, args: own } = calls[n] ?? first;
    keys.push(key);
    for (const each of own) args.push(each);
  }
  first.script.run(keys, args).then(
    ({ reply, replicated }) => {
      const answers = first.script.readAnswers(reply, calls.length);
      for (let n = 0; n < calls.length; n++) calls[n]?.resolve({ reply: answers[n], replicated });
    },
    (error: unknown) => {
      // One bad key fails the whole run. Each call is sent again alone, which is safe: repeating one changes nothing.
      if (calls.length > 1 && isFromServer(error)) for (const each of calls) run([each]);
      else for (const { reject } of calls) reject(error);
    },
  );
}

/** Whether the server has answered, with an error. */
function isFromServer(error: unknown): boolean {
  return error instanceof Error && error.cause instanceof RedisReplyError;
}
