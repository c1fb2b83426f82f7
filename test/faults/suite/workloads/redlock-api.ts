/** `holdfast/redlock` in the middle of a rollout: every other client has turned legacy keys off. */
import { product } from "../product.ts";
import type { Workload } from "./workload.ts";

/** The account may use only keys that begin with "holdfast". */
const RESOURCES = ["holdfast-api:0", "holdfast-api:1"];

export const redlockApi: Workload = {
  needs: ({ compat }) => compat !== undefined,
  async round(actor, random) {
    const { compat, seed, ttlMs, stepMs } = actor.setting;
    const { Redis } = await import("ioredis");
    const { Redlock, ExecutionError } = product("integrations/redlock-compat");
    const clients = (compat?.urls ?? []).map((url) =>
      new Redis(url, { maxRetriesPerRequest: 1 }).on("error", () => {}),
    );
    const redlock = new Redlock(clients, { legacyKeys: seed % 2 === 0, maxTtlMs: compat?.maxTtlMs, retryCount: 3 });
    redlock.on("error", () => {});
    while (!actor.finishing.aborted) {
      const name = random.pick(RESOURCES);
      // The legacy keys are a second lock, which the request may wait for.
      const request = actor.request({ name, indirect: true });
      const lock = await redlock.acquire([name], ttlMs).catch((error: unknown) => {
        request.refused(error instanceof ExecutionError ? "not acquired" : actor.explain(error));
      });
      if (lock !== undefined) {
        const remainingMs = (): number => Math.min(ttlMs, lock.expiration - actor.clock.wallMs());
        // A lock that fell back to the legacy keys has no token, and `get` would throw.
        request.granted({ token: lock.tokens.has(name) ? lock.tokens.get(name) : undefined, remainingMs });
        const onAbort = (): void => request.lost("expired");
        lock.signal.addEventListener("abort", onAbort);
        await actor.pause(random.between(0, random.chance(0.5) ? 50 : 0.7 * remainingMs()));
        lock.signal.removeEventListener("abort", onAbort);
        request.releasing();
        await lock.release().catch(() => {});
        request.released();
      }
      await actor.pause(random.between(0, stepMs / 4));
    }
    await redlock.quit().catch(() => {});
    for (const client of clients) client.disconnect();
  },
};
