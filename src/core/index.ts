/**
 * `holdfast/engine`: the API for engine authors. Pass a `RecordBackend` to `recordEngine` for a store with
 * compare-and-swap, or a `LeaseStore` to `LeaseEngine` for one with transactions. Implement `Engine` for a store based
 * on sessions or quorums. Verify the result with the conformance kit.
 */
export type {
  Client,
  Engine,
  Grant,
  Lease,
  OpenOptions,
  Queue,
  QueueEntry,
  InspectOptions,
  RequestSpec,
  Traits,
  WithdrawOptions,
} from "./contract/engine.ts";
export type { Progress } from "./contract/progress.ts";
export type { Finding } from "./diagnostics/finding.ts";
export { LeaseEngine } from "./lease/lease-engine.ts";
export type { ActiveRequest, Answer, LeaseRequest, LeaseStore, Renewal, StoreEvents } from "./contract/lease-store.ts";
export { heldPrefix, type LockMode, type QueueRequest } from "./contract/queue.ts";
export { type Clock, type Instant, instant, sleep, systemClock, type Timer } from "../runtime/clock.ts";
export {
  ClosedError,
  ConfigError,
  EngineUnavailableError,
  HoldfastError,
  LockLostError,
  LockTimeoutError,
  NotSupportedError,
} from "../runtime/errors.ts";
export type { ErrorCode, LossReason } from "../runtime/errors.ts";
export type { Marker, Markers } from "./contract/markers.ts";
export { Batcher, type BatcherOptions } from "./lease/batcher.ts";
export { withTimeout } from "../runtime/timeouts.ts";
export { hideSecret, redact } from "../runtime/secrets.ts";
export { checkClock, checkRoundTrips, checkWakeups, examine } from "./diagnostics/examination.ts";
export type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "./record/backend.ts";
export { recordEngine, type RecordOptions } from "./record/engine.ts";
export { type TemporaryCondition, temporaryError } from "../runtime/temporary-condition.ts";
