import { disturbs } from "../../engine-kit/case.ts";
import { CASES } from "../../engine-kit/cases/index.ts";

/** These wait for leases, one case at a time. In a file of their own, they run concurrently with the other cases. */
export const SERIAL_LOSS_CASES: readonly string[] = CASES.filter(
  ({ id, needs }) => id.startsWith("loss/") && disturbs(needs),
).map(({ id }) => id);
