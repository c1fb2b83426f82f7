/** The exports that `holdfast` and `holdfast/slim` have in common. */
export { pauseJob, resumeJob, triggerJob } from "./jobs/operate/job-commands.ts";
export { describeJob, forgetJob, listJobs } from "./jobs/operate/job-summary.ts";
export type { ScheduleJobOptions } from "./jobs/job.ts";
export { scheduleJob } from "./jobs/scheduler/schedule-job.ts";
export type { LockManager } from "./lock-manager.ts";
export { singleFlight } from "./core/locks/recipes/single-flight.ts";
export { waitUntilFree } from "./core/locks/recipes/wait-until-free.ts";
export {
  ClosedError,
  ConfigError,
  DeadlockError,
  EngineUnavailableError,
  HoldfastError,
  LockLostError,
  LockTimeoutError,
  MissedTickError,
  NotSupportedError,
  StaleTokenError,
} from "./runtime/errors.ts";
