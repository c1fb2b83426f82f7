/** Bounds the number of pending requests, so that a backlog is refused before it exhausts the heap. */
import { EngineUnavailableError } from "../../runtime/errors.ts";

const MIN_LIMIT = 50_000;
const MAX_LIMIT = 1_000_000;
/** About twice the size of a waiter, which leaves room for the application. */
const HEAP_BYTES_PER_REQUEST = 10_000;

let limit: number | undefined;

/** Throws `EngineUnavailableError` if `count` exceeds the limit. */
export function checkPending(count: number): void {
  if (count <= MIN_LIMIT) return;
  limit ??= limitForHeap(process.getBuiltinModule("node:v8").getHeapStatistics().heap_size_limit);
  if (count <= limit) return;
  throw new EngineUnavailableError(
    `a lock manager allows at most ${limit} pending requests in this process. Set waitMs or limit concurrency.`,
  );
}

export function limitForHeap(heapBytes: number): number {
  return Math.max(MIN_LIMIT, Math.min(MAX_LIMIT, Math.floor(heapBytes / HEAP_BYTES_PER_REQUEST)));
}
