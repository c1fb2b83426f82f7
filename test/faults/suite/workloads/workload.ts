import type { Actor, WorkerSetting } from "../actor.ts";
import type { SeededRandom } from "../random.ts";

/** A way to use locks. A workload knows nothing about faults or checks; it only records what it does. */
export interface Workload {
  /** How many rounds run concurrently in each client. Default: 1. */
  readonly lanes?: number;
  /** It mostly holds or waits, so the calibrated load does not slow it, which would only empty its queue. */
  readonly isMostlyIdle?: boolean;
  /** Whether the deployment supports it. Default: always. */
  readonly needs?: (setting: WorkerSetting) => boolean;
  /** Repeated until the run ends. */
  round(actor: Actor, random: SeededRandom): Promise<void>;
}
