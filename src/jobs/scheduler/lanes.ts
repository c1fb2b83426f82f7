/** Bounds the load of a manager's schedules, so that a thousand that start together cannot delay its renewals. */
import type { Requests } from "../../core/locks/manager/requests.ts";

const LANES = 16;

const lanesOf = new WeakMap<Requests, Promise<unknown>[]>();

/** Starts `work` when the work that was passed `LANES` calls earlier has settled. */
export function inTurn<T>(requests: Requests, work: () => Promise<T>): Promise<T> {
  const lanes = lanesOf.get(requests) ?? Array.from({ length: LANES }, (): Promise<unknown> => Promise.resolve());
  lanesOf.set(requests, lanes);
  const result = Promise.resolve(lanes.shift()).then(work);
  lanes.push(result.then(ignore, ignore));
  return result;
}

function ignore(): void {}
