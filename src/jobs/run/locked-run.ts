/** What the steps of a run share while it holds the job's lock. */
import type { Client } from "../../core/contract/engine.ts";
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import type { Hold } from "../../core/locks/holds/hold.ts";
import type { JobWarning } from "../job.ts";
import type { Selection } from "./period-status.ts";
import type { StepLimits } from "./step-retries.ts";

export interface LockedRun extends Selection {
  readonly lock: HeldLock;
  readonly hold: Hold;
  readonly client: Client;
  /** This host's time before it requested the lock. */
  readonly requestedAtMs: number;
  /** Retries for as long as the lock can last. A timer ends the caller's wait, whatever this says. */
  readonly limits: StepLimits;
  readonly warn: (warning: JobWarning | undefined) => void;
}
