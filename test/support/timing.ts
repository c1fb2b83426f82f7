/** The opt-in for a timing-sensitive test. */
import type { TestContext } from "node:test";
import type { StallWatch } from "../../engine-kit/stalls.ts";
import { retryOnTimingError } from "../../engine-kit/timing.ts";

export { assumeTiming } from "../../engine-kit/timing.ts";

/**
 * Wraps a test body. It is repeated only if one of its `assumeTiming` calls fails and the machine has stalled. `scale`
 * grows from the second retry on. A `ServerWatch` on `stalls` makes the stalls of a server count too.
 */
export function timingSensitive(
  reason: string,
  body: (t: TestContext, scale: number, stalls: StallWatch) => Promise<void> | void,
) {
  return (t: TestContext) =>
    retryOnTimingError(
      reason,
      (message) => t.diagnostic(`${message} in "${t.name}"`),
      (scale, stalls) => body(t, scale, stalls),
    );
}
