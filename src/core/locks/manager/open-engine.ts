/** The first connection of a manager that is not lazy. */
import { Backoff } from "../../../runtime/backoff.ts";
import { sleep } from "../../../runtime/clock.ts";
import { EngineUnavailableError } from "../../../runtime/errors.ts";
import type { Engine } from "../../contract/engine.ts";
import { retry, type RetryPolicy } from "../../outage/retry.ts";

/**
 * Retries an unavailable store for `storeWaitMs`. It never cuts an attempt short, because loading a driver or creating
 * a schema can take longer than a request may. A rejected login fails at once, because the URL is probably wrong.
 */
export async function openEngine(engine: Engine, storeWaitMs: number = 0): Promise<void> {
  const { clock } = engine;
  const untilMs = clock.monotonicMs() + storeWaitMs;
  const leftMs = (): number => untilMs - clock.monotonicMs();
  const policy: RetryPolicy = {
    backoff: new Backoff(clock, 100, 1_000),
    allows: (error) => error instanceof EngineUnavailableError && leftMs() > 0,
    pause: async (ms) => {
      const alive = clock.stayAlive();
      await sleep(clock, Math.min(ms, leftMs()));
      alive.cancel();
    },
  };
  await retry(policy, () => engine.open());
}
