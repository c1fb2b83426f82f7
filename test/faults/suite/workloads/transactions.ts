/** Fenced transactions whose commit is a write to the suite's fenced resource. */
import type { Held } from "../actor.ts";
import { product } from "../product.ts";
import type { Workload } from "./workload.ts";

export const transactions: Workload = {
  needs: () => "fencedTransaction" in product("fence"),
  async round(actor, random) {
    const { ttlMs, stepMs } = actor.setting;
    await actor.pause(random.between(0, stepMs / 2));
    const name = actor.name("transaction:ledger");
    const request = actor.request({ name });
    let held: Held | undefined;
    let isCommitted = false;
    const options = {
      ttlMs,
      waitMs: stepMs,
      fence: { enter: async (_query, _resource, lock) => void (held = actor.granted(lock, request)) },
      query: () => [],
      transaction: async (body) => {
        try {
          await body({});
          await actor.write(held);
          isCommitted = true;
        } finally {
          request.releasing();
        }
      },
    };
    const callback = () => actor.hold(held, random.between(0, random.chance(0.1) ? stepMs : 30)).then(() => undefined);
    const failure = await product("fence")
      .fencedTransaction(actor.locks, name, options, callback)
      .catch((error: unknown) => {
        if (held === undefined) actor.refused(request, error);
        return actor.explain(error);
      });
    if (held !== undefined) request.released();
    if (isCommitted !== (failure === undefined))
      actor.surprises.push(
        `a transaction that ${isCommitted ? "committed" : "rolled back"} ended with ${String(failure)}`,
      );
  },
};
