/** The state shared by the requests and grants of one lease engine. */
import type { Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import type { TransientMap } from "../../runtime/transient.ts";
import type { Engine } from "../contract/engine.ts";
import type { ActiveRequest, LeaseStore } from "../contract/lease-store.ts";
import type { ReleaseRetries } from "./release-retries.ts";
import type { RenewalBatches } from "./renewal-batches.ts";

export interface LeaseConnection {
  readonly engine: Engine;
  readonly store: LeaseStore;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly renewals: RenewalBatches;
  readonly releases: ReleaseRetries;
  /** Whom the store's events concern, by request id: a request while it is pending, its grant afterwards. */
  readonly requests: TransientMap<string, ActiveRequest & { check(): void }>;
}
