/** `singleFlight` with a cache in each client, so that all clients load. The history shows whether two loads overlap. */
import type { LockRequester } from "../../../../src/index.ts";
import { Cancelled, type Held } from "../actor.ts";
import { product } from "../product.ts";
import { recordedRequest } from "./recorded-request.ts";
import type { Workload } from "./workload.ts";

export const FLIGHT = "flight:value";

export const singleFlights: Workload = {
  needs: () => "singleFlight" in product("."),
  async round(actor, random) {
    const { stepMs } = actor.setting;
    const name = actor.name(FLIGHT);
    const holds = new WeakMap<object, Held>();
    const locks: LockRequester = {
      traits: actor.locks.traits,
      request: (each, options, callback) =>
        recordedRequest(actor, each, options, (held) => {
          if (held !== null) holds.set(held.lock, held);
          return callback(held && held.lock);
        }),
    };
    let stored: bigint | undefined;
    const loads: Promise<bigint>[] = [];
    const load = async (held: Held): Promise<bigint> => {
      await actor.write(held);
      await actor.hold(held, random.between(0, 100));
      if (random.chance(0.2)) throw new Cancelled("the load fails");
      return (stored = held.lock.token);
    };
    const call = async (): Promise<void> => {
      const value = await product(".").singleFlight(locks, name, {
        read: () => stored,
        load: (lock) => {
          if (stored !== undefined) actor.surprises.push(`${name} was loaded although it was stored`);
          return (loads[loads.length] = load(holds.get(lock) as Held));
        },
        waitMs: random.between(0, 2 * stepMs),
      });
      if (typeof value !== "bigint") actor.surprises.push(`singleFlight returned ${String(value)}`);
    };
    await Promise.all(Array.from({ length: 5 }, () => call().catch((error: unknown) => actor.explain(error))));
    await Promise.allSettled(loads);
    await actor.pause(random.between(0, stepMs / 2));
  },
};
