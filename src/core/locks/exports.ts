/** The exports that `holdfast` and `holdfast/slim` have in common. */
export { pauseJob, resumeJob, triggerJob } from "../../jobs/operate/job-commands.ts";
export { describeJob, forgetJob, listJobs } from "../../jobs/operate/job-summary.ts";
export type { ScheduleJobOptions } from "../../jobs/job.ts";
export { scheduleJob } from "../../jobs/scheduler/schedule-job.ts";
export type { LockManager } from "./manager/lock-manager.ts";
export { singleFlight } from "./recipes/single-flight.ts";
export { waitUntilFree } from "./recipes/wait-until-free.ts";
export {
  ClosedError,
  ConfigError,
  DeadlockError,
  EngineUnavailableError,
  HoldfastError,
  LockLostError,
  LockTimeoutError,
  NotSupportedError,
  StaleTokenError,
} from "../../runtime/errors.ts";
