/** The step that locks through `holdfast/redlock`. */
import { Redlock, ResourceLockedError } from "../../../src/integrations/redlock-compat/index.ts";
import type { SimulatedClient } from "../client.ts";
import { nameOf, type Work } from "../program.ts";
import { EXCLUSIVE } from "./locks.ts";

export async function compat(client: SimulatedClient, step: Extract<Work, { do: "compat" }>): Promise<void> {
  const { legacyKeys, ttlMs, holdMs } = step;
  const { process } = client;
  const { observer } = client.fleet;
  const name = nameOf(step.name);
  const redlock = new Redlock(client.drivers, { legacyKeys });
  // The first request of a process includes connecting, so its wait is not timed.
  const request = client.request(name, EXCLUSIVE, { ttlMs, indirect: true });
  let lock;
  try {
    lock = await redlock.acquire([name], ttlMs);
  } catch (error) {
    // Without legacy keys, the engine's own connections are required.
    const mustWork = legacyKeys && !(error.cause instanceof ResourceLockedError);
    observer.failed([request], error.cause ?? error);
    return request.refused(mustWork ? "ENGINE_UNAVAILABLE" : "LOCK_TIMEOUT");
  }
  const remainingMs = (): number => (lock.signal.aborted ? 0 : Math.max(0, lock.expiration - process.wallMs()));
  const { signal } = new AbortController();
  // A lock of the fallback has no token, and `get` would throw.
  const token = lock.tokens.has(name) ? lock.tokens.get(name) : undefined;
  const handle = { name, mode: "exclusive", token, signal, remainingMs };
  const seen = observer.granted({ ...handle, isHeld: () => remainingMs() > 0 }, EXCLUSIVE, process, request);
  await client.sleep(holdMs, lock.signal);
  if (lock.signal.aborted) request.lost("expired");
  observer.releasing(seen);
  await lock.release().catch(() => {});
  request.released();
}
