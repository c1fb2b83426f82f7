/** Measures how long the machine fails to run a process, so that the time bounds of the checks can discount it. */
import { open } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import type { HistoryRecorder } from "../../../engine-kit/history/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const INTERVAL_MS = 50;
/** Shorter delays are ordinary scheduling, for which the bounds leave room. */
const MIN_STALL_MS = 50;
const DISK_INTERVAL_MS = 250;

/** Records late timers until the returned function is called. */
export function recordStalls(recorder: HistoryRecorder): () => void {
  let lastMs = systemClock.monotonicMs();
  const timer = setInterval(() => {
    recordSince(recorder, lastMs + INTERVAL_MS);
    lastMs = systemClock.monotonicMs();
  }, INTERVAL_MS);
  timer.unref();
  return () => clearInterval(timer);
}

/** Records slow writes to `path` until `signal` aborts. Durable servers wait for the same disk before they reply. */
export async function recordDiskStalls(recorder: HistoryRecorder, path: string, signal: AbortSignal): Promise<void> {
  const file = await open(path, "w");
  while (!signal.aborted) {
    const fromMs = systemClock.monotonicMs();
    await file.write("x");
    await file.datasync();
    recordSince(recorder, fromMs);
    await sleep(DISK_INTERVAL_MS, undefined, { signal }).catch(() => {});
  }
  await file.close();
}

function recordSince(recorder: HistoryRecorder, fromMs: number): void {
  if (systemClock.monotonicMs() - fromMs >= MIN_STALL_MS) recorder.tell({ kind: "stalled", fromMs });
}
