/** The opt-in for a timing-sensitive test. */
import type { TestContext } from "node:test";
import { retryOnTimingError } from "../../engine-kit/timing.ts";

export { assumeTiming } from "../../engine-kit/timing.ts";

/** Wraps a test body. It is repeated, with `scale` doubled, only when one of its `assumeTiming` calls fails. */
export function timingSensitive(reason: string, body: (t: TestContext, scale: number) => Promise<void> | void) {
  return (t: TestContext) =>
    retryOnTimingError(
      reason,
      (message) => t.diagnostic(`${message} in "${t.name}"`),
      (scale) => body(t, scale),
    );
}
