/** Reads the `@Cron` and `@Interval` of `@nestjs/schedule`, and tells the calls of its scheduler from direct ones. */
import { AsyncLocalStorage } from "node:async_hooks";
import type { ModulesContainer } from "@nestjs/core";
import { ConfigError, type CronSchedule, type JobSchedule } from "../../index.ts";
import { type Declaration, declarationsOf, hasOwnSchedule } from "./declarations.ts";

/** The metadata that `@Cron` stores on a method. */
interface CronMetadata {
  /** An expression, or a `Date` or Luxon `DateTime` for a single run. */
  readonly cronTime: string | { valueOf(): number };
  readonly timeZone?: string | null;
  /** In minutes. */
  readonly utcOffset?: number | null;
}

/** The metadata that `@Interval` stores on a method. */
interface IntervalMetadata {
  /** In milliseconds. */
  readonly timeout: number;
}

type Method = (...parameters: unknown[]) => unknown;

/** The provider of `@nestjs/schedule` that finds the scheduled methods. */
interface ScheduleExplorer {
  /** Returns the function that the scheduler calls. */
  wrapFunctionInTryCatchBlocks(this: ScheduleExplorer, method: Method, instance: object): Method;
}

/** A `@Lock` that takes the schedule of the `@Cron` or `@Interval` on its method. */
export interface ScheduledLock {
  readonly declaration: Declaration;
  readonly decorator: "@Cron" | "@Interval";
  readonly schedule: CronSchedule | JobSchedule;
}

/** Set from a call by the scheduler until the body of the locked method begins. */
export const schedulerCalls: AsyncLocalStorage<ScheduledLock | undefined> = new AsyncLocalStorage();

const patchedExplorers = new WeakSet<ScheduleExplorer>();

/** Reads the final method, so that the order of the decorators does not matter. */
export function scheduledLockOf(owner: object, key: string | symbol): ScheduledLock | undefined {
  const method: unknown = Reflect.get(owner, key);
  if (typeof method !== "function") return undefined;
  const declarations = declarationsOf(owner).filter((each) => each.key === key);
  const declaration = declarations.find(hasOwnSchedule) ?? declarations[0];
  // A run key identifies the run, whoever calls the method.
  if (declaration === undefined || declaration.options.runKey !== undefined) return undefined;
  const cron = metadataOf(method, "SCHEDULE_CRON_OPTIONS") as CronMetadata | undefined;
  if (cron !== undefined) return { declaration, decorator: "@Cron", schedule: scheduleOf(cron) };
  const interval = metadataOf(method, "SCHEDULE_INTERVAL_OPTIONS") as IntervalMetadata | undefined;
  // An interval can poll for a schedule of the lock's own, and a shared lock is meant for several replicas.
  if (interval === undefined || hasOwnSchedule(declaration) || declaration.options.mode === "shared") return undefined;
  // A longer minimum hold already spaces the runs of all replicas, and a job would ignore it.
  if ((declaration.options.minHoldMs ?? 0) > interval.timeout) return undefined;
  return { declaration, decorator: "@Interval", schedule: windowsOf(interval, declaration) };
}

function metadataOf(method: object, key: string): unknown {
  return (Reflect as unknown as { getMetadata(key: string, target: object): unknown }).getMetadata(key, method);
}

/** Each replica's timer counts from its own start, so an attempt anywhere in a window is on time. */
function windowsOf({ timeout }: IntervalMetadata, { options }: Declaration): JobSchedule {
  // `setInterval` truncates its delay, and accepts a string.
  const period = Math.trunc(timeout);
  return { period, timeZone: options.timeZone, maxDelayMs: Math.max(period, options.maxDelayMs ?? 0) };
}

function scheduleOf({ cronTime, timeZone, utcOffset }: CronMetadata): CronSchedule | JobSchedule {
  if (typeof cronTime !== "string") return { period: "1d", runKey: new Date(cronTime.valueOf()).toISOString() };
  return { cron: cronTime, timeZone: timeZone || (typeof utcOffset === "number" ? offsetZone(utcOffset) : undefined) };
}

/** An offset such as `+05:30` is a valid time zone. */
function offsetZone(minutes: number): string {
  return (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
}

/**
 * The scheduler calls a method as any other caller does, and has no hook, so this wraps what its explorer gives it. It
 * must precede the explorer's `onModuleInit`. Throws `ConfigError`.
 */
export function markSchedulerCalls(modules: ModulesContainer): void {
  for (const { providers } of modules.values()) {
    for (const { metatype } of providers.values()) {
      const prototype = metatype?.prototype as object | undefined;
      if (prototype !== undefined && "lookupSchedulers" in prototype) patch(prototype as unknown as ScheduleExplorer);
    }
  }
}

function patch(explorer: ScheduleExplorer): void {
  if (patchedExplorers.has(explorer)) return;
  // oxlint-disable-next-line typescript/unbound-method -- it is called with the explorer below
  const wrap = explorer.wrapFunctionInTryCatchBlocks;
  if (typeof wrap !== "function")
    throw new ConfigError("holdfast/nest does not support this version of @nestjs/schedule");
  patchedExplorers.add(explorer);
  explorer.wrapFunctionInTryCatchBlocks = function (method, instance) {
    const key = declarationsOf(instance).find((each) => Reflect.get(instance, each.key) === method)?.key;
    const scheduledLock = key === undefined ? undefined : scheduledLockOf(instance, key);
    const call = wrap.call(this, method, instance);
    return scheduledLock === undefined
      ? call
      : (...parameters) => schedulerCalls.run(scheduledLock, call, ...parameters);
  };
}
