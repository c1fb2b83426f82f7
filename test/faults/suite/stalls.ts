/** Measures how long the machine fails to run a process, so that the time bounds of the checks can discount it. */
import { readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const INTERVAL_MS = 50;
/** Shorter delays are ordinary scheduling, for which the bounds leave room. */
export const MIN_STALL_MS = 50;
/** An event loop that computes or blocks for this long is at fault, however long it also waited for a CPU. */
const MAX_OWN_MS = 500;
const DISK_INTERVAL_MS = 250;

/** Records late timers until the returned function is called. Only for a process that runs no workload. */
export function recordLateTimers(recorder: HistoryRecorder): () => void {
  return everyInterval((dueMs) => recordSince(recorder, dueMs));
}

/**
 * For a process that runs workloads, whose event loop Holdfast itself may block. Of a late timer, it records only the
 * time for which the kernel kept the thread waiting for a CPU. `isLocal` is false if such a wait delays the other clients too.
 */
export function recordCpuWaits(recorder: HistoryRecorder, isLocal: boolean): () => void {
  let totalMs = runQueueMs();
  return everyInterval((dueMs) => {
    const previousMs = totalMs;
    totalMs = runQueueMs();
    const nowMs = systemClock.monotonicMs();
    const waitedMs = Math.min(totalMs - previousMs, nowMs - dueMs);
    if (waitedMs >= MIN_STALL_MS && nowMs - dueMs - waitedMs < MAX_OWN_MS)
      recorder.tell({ kind: "stalled", fromMs: nowMs - waitedMs, isLocal }, nowMs);
  });
}

/** Records slow writes to `path` until `signal` aborts. Durable servers wait for the same disk before they reply. */
export async function recordDiskStalls(recorder: HistoryRecorder, path: string, signal: AbortSignal): Promise<void> {
  const file = await open(path, "w");
  while (!signal.aborted) {
    const [fromMs, before] = [systemClock.monotonicMs(), performance.eventLoopUtilization()];
    await file.write("x");
    await file.datasync();
    // A blocked event loop delays the completion too.
    recordSince(recorder, fromMs + performance.eventLoopUtilization(before).active);
    await sleep(DISK_INTERVAL_MS, undefined, { signal }).catch(() => {});
  }
  await file.close();
}

function everyInterval(tick: (dueMs: number) => void): () => void {
  let lastMs = systemClock.monotonicMs();
  const timer = setInterval(() => {
    tick(lastMs + INTERVAL_MS);
    lastMs = systemClock.monotonicMs();
  }, INTERVAL_MS);
  timer.unref();
  return () => clearInterval(timer);
}

/** The total time for which this thread was runnable but not running, or 0 on a kernel that does not report it. */
function runQueueMs(): number {
  try {
    return Number(readFileSync("/proc/thread-self/schedstat", "utf8").split(" ")[1]) / 1e6;
  } catch {
    return 0;
  }
}

function recordSince(recorder: HistoryRecorder, fromMs: number): void {
  if (systemClock.monotonicMs() - fromMs >= MIN_STALL_MS) recorder.tell({ kind: "stalled", fromMs });
}
