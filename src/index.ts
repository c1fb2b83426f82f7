/** Distributed locks with leases and fencing tokens. Start with `connect()`. */
import { isUrl, missingUrl } from "./config/url.ts";
import type { Engine } from "./core/contract/engine.ts";
import { ConfigError } from "./runtime/errors.ts";
import type { Finding } from "./core/diagnostics/finding.ts";
import { checkNodeVersion } from "./runtime/node-version.ts";
import { engineForUrl } from "./engines/registry.ts";
import { openLockManager } from "./core/locks/lock-manager.ts";
import { type ConnectOptions, describe } from "./core/locks/options.ts";
import { diagnoseEngine } from "./core/locks/manager/diagnose-engine.ts";
import { withJobs } from "./jobs/run/manager-methods.ts";
import type { LockManager } from "./lock-manager.ts";

/**
 * Connects to a store and returns a lock manager.
 * @param engine A URL, such as `sqlite:./locks.db`, or an engine from a factory in `holdfast/engines/*`. The type
 * allows `undefined` so that `process.env.HOLDFAST_URL` can be passed, but there is no default store.
 * @param defaults Default lease options for every request, `onDeadlock`, `lazy` and `accept`.
 * @throws `ConfigError` for a missing URL or an invalid URL, option or server setting; `NotSupportedError` for a
 * default that the engine does not support; `EngineUnavailableError` if the store is unreachable.
 * @example
 * import { connect } from "holdfast";
 *
 * const locks = await connect("sqlite:./locks.db", { ttlMs: 10_000 });
 * await locks.request("invoice:42", async (lock) => console.log("token", lock.token));
 * await locks.close();
 */
export async function connect(
  engine: string | URL | Engine | undefined,
  defaults?: ConnectOptions | null,
): Promise<LockManager> {
  // Before the engine loads, which may need a newer Node.
  checkNodeVersion();
  return withJobs(await openLockManager(await engineOf(engine), defaults ?? {}));
}

/**
 * Checks a store's version, settings, permissions and wake-ups without changing it, as `holdfast doctor` does.
 * @param engine The same argument as for `connect`.
 * @returns Findings with advice. An unreachable server is reported as a finding.
 * @throws `ConfigError` for a missing or invalid URL; `NotSupportedError` for an engine without diagnostics, such as
 * `memory:`.
 * @example
 * import { diagnose } from "holdfast";
 *
 * for (const { verdict, subject, found, advice } of await diagnose("sqlite:./locks.db")) {
 *   if (verdict !== "good") console.error(`${subject}: ${found}. ${advice}`);
 * }
 */
export async function diagnose(engine: string | URL | Engine | undefined): Promise<readonly Finding[]> {
  return await diagnoseEngine(await engineOf(engine));
}

async function engineOf(given: string | URL | Engine | undefined): Promise<Engine> {
  if (given === undefined) throw missingUrl("undefined");
  if (isUrl(given)) return await engineForUrl(given);
  if (typeof given?.request === "function") return given;
  throw new ConfigError(`the first argument must be a URL or an engine; received ${describe(given)}`);
}

export * from "./exports.ts";
export type { AcceptOptions } from "./config/accept.ts";
export type { Client, Engine, Traits } from "./core/contract/engine.ts";
export type { Clock, Instant, Timer } from "./runtime/clock.ts";
export type { Finding } from "./core/diagnostics/finding.ts";
export type { LockMode } from "./core/contract/queue.ts";
export type { DeadlockMember, ErrorCode, LockHolder, LossReason } from "./runtime/errors.ts";
export type { CampaignOptions, Election, LeadOptions } from "./core/locks/recipes/election.ts";
export type {
  AcquireEvent,
  DeadlockEvent,
  HoldEvent,
  OutageEvent,
  RunEvent,
  SingleFlightEvent,
} from "./core/locks/channels.ts";
export type { EnclosingLock, HeldName } from "./core/locks/codec.ts";
export type { HeldLock } from "./core/locks/holds/held-lock.ts";
export type { EvictOptions } from "./core/locks/lock-manager.ts";
export type { Leader, ObserveOptions } from "./core/locks/recipes/leader.ts";
export type { LockSet } from "./core/locks/recipes/lock-set.ts";
export type { Mutex, MutexOptions, NamedLock, RecipeOptions } from "./core/locks/recipes/named-lock.ts";
export type { ReadWriteLock } from "./core/locks/recipes/read-write-lock.ts";
export type { Semaphore, SemaphoreOptions } from "./core/locks/recipes/semaphore.ts";
export type { SingleFlightOptions } from "./core/locks/recipes/single-flight.ts";
export type { LockRequester, WaitUntilFreeOptions } from "./core/locks/recipes/wait-until-free.ts";
export type { LockInfo, QueryFilter, QueryResult } from "./core/locks/manager/query.ts";
export type {
  AcquireOptions,
  CloseOptions,
  ConnectOptions,
  DeadlockOptions,
  LeaseOptions,
  RenewOptions,
  RequestOptions,
  TryOptions,
  WeightOptions,
} from "./core/locks/options.ts";
export type { CloseOnSignalOptions } from "./core/locks/manager/signal-options.ts";
export type {
  CronJobOptions,
  CronSchedule,
  JobCallback,
  JobDone,
  JobDue,
  JobError,
  JobEvent,
  JobFailed,
  JobFilter,
  JobLastRun,
  JobOptions,
  JobPaused,
  JobRan,
  JobResult,
  JobRunning,
  JobSchedule,
  JobStatus,
  JobSummary,
  JobSummaryOptions,
  JobWarning,
  ScheduledJobs,
} from "./jobs/job.ts";
export type { JobPeriod } from "./jobs/calendar/period.ts";
export { type EngineFactory, registerEngine } from "./engines/registry.ts";
