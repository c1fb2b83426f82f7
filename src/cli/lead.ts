/** `holdfast lead`: runs the command whenever this process is the leader. */
import { Backoff } from "../runtime/backoff.ts";
import { systemClock } from "../runtime/clock.ts";
import { EngineUnavailableError } from "../runtime/errors.ts";
import type { Arguments } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { say } from "./report.ts";
import { prepareRun, runOnce } from "./run.ts";
import { Signals } from "./run/signals.ts";

const FIRST_RETRY_MS = 200;
const LONGEST_RETRY_MS = 10_000;

/**
 * Resigns when the command exits, and resolves to its exit code. If leadership is lost first or the store is unavailable, it
 * campaigns again.
 */
export async function lead(given: Arguments): Promise<number> {
  const prepared = prepareRun(given);
  const { name, foreground, quiet } = prepared.options;
  const signals = new Signals(foreground);
  const newBackoff = (): Backoff => new Backoff(systemClock, FIRST_RETRY_MS, LONGEST_RETRY_MS);
  let backoff = newBackoff();
  for (;;) {
    const startedMs = systemClock.monotonicMs();
    try {
      return await runOnce(prepared, signals);
    } catch (error) {
      const lost = error instanceof Failure && error.exitCode === EXIT.lost;
      if (!lost && !(error instanceof EngineUnavailableError)) throw error;
      signals.waitAgain();
      if (!quiet)
        say(`${lost ? "leadership lost" : "store unavailable"} (${error.message}); campaigning again for ${name}`);
    }
    if (systemClock.monotonicMs() - startedMs > LONGEST_RETRY_MS) backoff = newBackoff();
    await signals.pause(backoff.next());
  }
}
