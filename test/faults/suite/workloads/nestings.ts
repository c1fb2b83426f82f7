/** Nested requests without a timeout. An undetected deadlock keeps the run from ending. */
import { errorCode, product } from "../product.ts";
import { recordedRequest } from "./recorded-request.ts";
import type { Workload } from "./workload.ts";

const MEMBERS = ["a", "b", "c"];

export const nestings: Workload = {
  needs: () => "DeadlockError" in product("."),
  async round(actor, random) {
    const isOrdered = random.chance(0.5);
    const omitted = random.pick(MEMBERS);
    const names = MEMBERS.filter((each) => each !== omitted).map((each) =>
      actor.name(`${isOrdered ? "ordered" : "unordered"}:${each}`),
    );
    const [outer = "", inner = ""] = isOrdered || random.chance(0.5) ? names : names.toReversed();
    try {
      await recordedRequest(actor, outer, {}, async () => {
        await actor.pause(random.between(0, 200));
        await recordedRequest(actor, inner, { onDeadlock: "reject" }, (held) => held && actor.write(held));
      });
    } catch (error) {
      actor.explain(error);
      if (isOrdered && String(errorCode(error)) === "DEADLOCK") actor.surprises.push(`ordered locks: ${String(error)}`);
    }
    await actor.pause(random.between(0, actor.setting.stepMs / 3));
  },
};
