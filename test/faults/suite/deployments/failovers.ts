/** The two asynchronous failovers of the recovery scenarios. */
import type { Incident } from "../deployment.ts";

export interface FailoverSteps extends Pick<Incident, "prepare" | "repair"> {
  /** The current primary. */
  primary(): { kill(): Promise<void> };
  /** Promotes a replica, and directs new connections to it. */
  promote(): Promise<void>;
  /** Waits until the deployment has replaced its dead primary. Default: `promote`. */
  replaceDead?(): Promise<void>;
}

/** In the first, the former primary briefly serves its open connections. In the second, it dies before the promotion. */
export function failovers(steps: FailoverSteps): [Incident, Incident] {
  const common = { cause: "failover", freezesHolder: true, prepare: steps.prepare, repair: steps.repair } as const;
  let former = steps.primary();
  const ofRunningPrimary: Incident = {
    ...common,
    name: "failovers of a running primary",
    async happen() {
      former = steps.primary();
      await steps.promote();
    },
    stopFormerPrimary: () => former.kill(),
  };
  const ofDeadPrimary: Incident = {
    ...common,
    name: "failovers of a dead primary",
    async happen() {
      await steps.primary().kill();
      await (steps.replaceDead?.() ?? steps.promote());
    },
  };
  return [ofRunningPrimary, ofDeadPrimary];
}
