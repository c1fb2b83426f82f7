/** Assertions about promises. Timeouts count running time, so a stalled machine does not trip them. */
import assert from "node:assert/strict";
import { sleep, systemClock } from "../src/runtime/clock.ts";
import type { ErrorCode } from "../src/index.ts";
import { HoldfastError } from "../src/index.ts";
import { failAsTimeout } from "./timeout-failure.ts";

const POLL_INTERVAL_MS = 15;
const TICK_MS = 100;

/** Keeps the process alive, which neither Holdfast's timers nor the test runner of Node.js 22 do. */
export async function pause(ms: number): Promise<void> {
  const alive = systemClock.stayAlive();
  await sleep(systemClock, ms);
  alive.cancel();
}

export function nowMs(): number {
  return systemClock.monotonicMs();
}

/** Resolves after this process has been responsive for `ms`. A stall of any length counts as one tick. */
export async function runningTime(ms: number, signal?: AbortSignal): Promise<void> {
  for (let leftMs = ms; leftMs > 0; leftMs -= TICK_MS) await sleep(systemClock, Math.min(leftMs, TICK_MS), signal);
}

/** Settles like `promise`, or fails if it has not settled after `ms`. */
export async function within<T>(ms: number, what: string, promise: Promise<T>): Promise<T> {
  const settled = new AbortController();
  promise.then(
    () => settled.abort(),
    () => settled.abort(),
  );
  const late = runningTime(ms, settled.signal).then(
    () => failAsTimeout(`${what} took longer than ${ms} ms`),
    () => promise,
  );
  const alive = systemClock.stayAlive();
  return await Promise.race([promise, late]).finally(() => alive.cancel());
}

/** Fails when `promise` settles within `ms`. */
export async function stillPending(ms: number, what: string, promise: Promise<unknown>): Promise<void> {
  const early = promise.then(
    () => assert.fail(`${what} did not wait`),
    (error: unknown) => assert.fail(`${what} did not wait: ${String(error)}`),
  );
  await Promise.race([early, pause(ms)]);
}

/** Polls until `condition` returns true. Fails after `ms`. */
export async function eventually(ms: number, what: string, condition: () => Promise<boolean> | boolean): Promise<void> {
  let leftMs = ms;
  for (let startMs = nowMs(); !(await condition()); startMs = nowMs()) {
    if (!(leftMs > 0)) failAsTimeout(`timed out after ${ms} ms waiting for: ${what}`);
    await pause(POLL_INTERVAL_MS);
    leftMs -= Math.min(nowMs() - startMs, 5 * TICK_MS);
  }
}

/** Resolves to the duration of `action` in milliseconds. */
export async function timed(action: () => Promise<unknown>): Promise<number> {
  const startMs = nowMs();
  await action();
  return nowMs() - startMs;
}

/** Fails unless `promise` rejects with an error of the library that has `code`; resolves to that error. */
export function rejectsWith(code: ErrorCode, promise: Promise<unknown>): Promise<HoldfastError> {
  return asked(
    rejection(promise).then((error) => {
      assert.ok(error instanceof HoldfastError, `rejected with ${String(error)}, which is no HoldfastError`);
      assert.equal(error.code, code, `rejected with ${String(error)}`);
      return error;
    }),
  );
}

/** Fails unless `promise` rejects. Resolves to the reason, of any type. */
export function rejection(promise: Promise<unknown>): Promise<unknown> {
  return asked(
    promise.then(
      (value) => assert.fail(`resolved to ${String(value)} instead of rejecting`),
      (error: unknown) => error,
    ),
  );
}

/** Marks the promise as handled and returns it, so that a case that fails earlier leaves no unhandled rejection. */
function asked<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {});
  return promise;
}

/** `call` must not throw: errors of a promise-returning function are rejections. */
export function neverThrows<T>(call: () => Promise<T>): Promise<T> {
  let promise: Promise<T>;
  try {
    promise = call();
  } catch (error) {
    return assert.fail(`threw ${String(error)} instead of rejecting`);
  }
  return promise;
}

/** Collects unhandled rejections and uncaught errors. */
export function unhandledErrors(): { end(): readonly unknown[] } {
  const errors: unknown[] = [];
  const note = (error: unknown): void => void errors.push(error);
  const events = ["unhandledRejection", "uncaughtExceptionMonitor"] as const;
  for (const event of events) process.on(event, note);
  return {
    end: () => {
      for (const event of events) process.off(event, note);
      return errors;
    },
  };
}

/** Resolves to the reason when `signal` aborts. */
export function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(signal.reason);
    else signal.addEventListener("abort", () => resolve(signal.reason), { once: true });
  });
}
