/**
 * Counts a client's requests as its writes to sockets. That is below Holdfast and the drivers, and also covers the
 * deployments without proxies. Commands that are pipelined in one write count once.
 */
import { Socket } from "node:net";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";

const COUNTER = "holdfast faults: socket writes";

/** Call it once in each thread. The returned function reads and resets the count of the whole process. */
export function countSocketWrites(): () => number {
  const counter = (getEnvironmentData(COUNTER) ?? new Int32Array(new SharedArrayBuffer(4))) as Int32Array;
  setEnvironmentData(COUNTER, counter);
  for (const method of ["_write", "_writev"] as const) {
    const write = Socket.prototype[method] as (...parameters: unknown[]) => void;
    Socket.prototype[method] = function (...parameters: unknown[]): void {
      Atomics.add(counter, 0, 1);
      write.apply(this, parameters);
    };
  }
  return () => Atomics.exchange(counter, 0, 0);
}
