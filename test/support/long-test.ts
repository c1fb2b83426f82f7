import { test, type TestContext } from "node:test";
import { IS_FULL_RUN, reportOmitted } from "./extent.ts";

/** A test that only a full run includes, in a file that is otherwise short. */
export function longTest(name: string, body: (t: TestContext) => Promise<void>): void {
  if (IS_FULL_RUN) test(name, body);
  else reportOmitted([name]);
}
