/** Bounds the number of pending requests, so that a backlog is refused before it exhausts the heap. */
import { EngineUnavailableError } from "../../runtime/errors.ts";

const MIN_LIMIT = 10_000;
const MAX_LIMIT = 1_000_000;
/** About twice the size of a waiter, which leaves room for the application. */
const HEAP_BYTES_PER_REQUEST = 10_000;
/** The heap limit includes the young generation, where waiters do not stay. V8 does not report its maximum size. */
const YOUNG_GENERATION_BYTES = 200_000_000;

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
  return Math.max(
    MIN_LIMIT,
    Math.min(MAX_LIMIT, Math.floor((heapBytes - YOUNG_GENERATION_BYTES) / HEAP_BYTES_PER_REQUEST)),
  );
}
