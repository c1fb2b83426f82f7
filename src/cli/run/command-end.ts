/** What the end of COMMAND means for ours: an exit code, or a reason why COMMAND was stopped. */
import { EngineUnavailableError, type LockLostError } from "../../runtime/errors.ts";
import { describeMs } from "../duration.ts";
import { EXIT, Failure } from "../exit-codes.ts";
import type { Ended } from "./posix/launch.ts";
import type { RunOptions } from "./options.ts";
import { signalNumber } from "./signals.ts";
import type { Outcome } from "./supervisor.ts";

/** COMMAND's own exit code, or why we have stopped it. */
export function endOf(outcome: Outcome, { name, maxHoldMs }: RunOptions): number | Failure {
  if (outcome.stoppedByWatchdog) {
    const problem = "holdfast was stopped until its lease was nearly over";
    return new Failure(EXIT.lost, `lock ${JSON.stringify(name)} was lost: ${problem}; COMMAND was stopped`);
  }
  if (!outcome.maxHoldReached) return exitCodeOfCommand(outcome);
  return new Failure(EXIT.maxHold, `COMMAND was stopped: --max-hold ${describeMs(maxHoldMs ?? 0)} reached`);
}

export function lostFailure({ message, cause }: LockLostError): Failure {
  const why = cause instanceof EngineUnavailableError ? ` (${cause.message})` : "";
  return new Failure(EXIT.lost, `${message}${why}; COMMAND was stopped`);
}

/** The process that waits to become COMMAND has ended before it could. */
export class EndedEarly extends Error {
  readonly #ended: Ended;

  constructor(ended: Ended) {
    super("the process that was to become COMMAND ended while it waited for the lock");
    this.#ended = ended;
  }

  /** Errors: `Failure` when it was not ended by a signal. */
  exitCode(): number {
    if (this.#ended.signal === null) throw new Failure(EXIT.cannotExecute, this.message);
    return exitCodeOfCommand(this.#ended);
  }
}

/** Its own, or 128 + the number of the signal that ended it. */
function exitCodeOfCommand({ code, signal }: Ended): number {
  return signal === null ? (code ?? EXIT.failure) : EXIT.signal + signalNumber(signal);
}
