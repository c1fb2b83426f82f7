/** `holdfast lead`: COMMAND runs while we lead, and again in each further term. */
import { Backoff } from "../runtime/backoff.ts";
import { systemClock } from "../runtime/clock.ts";
import { EngineUnavailableError } from "../runtime/errors.ts";
import type { Arguments } from "./arguments.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { say } from "./report.ts";
import { prepareRun, runOnce } from "./run.ts";
import { printable } from "./shell-words.ts";
import { Signals } from "./run/signals.ts";

const FIRST_RETRY_MS = 200;
const LONGEST_RETRY_MS = 10_000;

/**
 * Resolves to COMMAND's exit code when it ends by itself: we resign. When the term ends first, COMMAND is stopped and we
 * stand again; so too while the store cannot be reached.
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
      if (!quiet)
        say(`${lost ? "term over" : "no election"} (${error.message}); standing again for ${printable(name)}`);
    }
    if (systemClock.monotonicMs() - startedMs > LONGEST_RETRY_MS) backoff = newBackoff();
    signals.waitAgain();
    await signals.pause(backoff.next());
  }
}
