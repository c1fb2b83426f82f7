/** The probe process. It loads nothing of Holdfast, writes to each server regularly, and reports every write. */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { ProbeSample, ProbeTarget } from "./target.ts";
import { type Writer, WRITERS } from "./writers.ts";

const INTERVAL_MS = 100;
/** At the usual interval, the probe would be a large part of an API server's load. */
const KUBERNETES_INTERVAL_MS = 250;
const STATE_POLL_INTERVAL_MS = 20;
const CLOSE_TIMEOUT_MS = 1_000;

/** By the JSON text of the target. A restarted server has another pid, and is therefore a new target. */
const probes = new Map<string, AbortController>();

process.on("message", setTargets);
process.on("disconnect", () => {
  setTargets([]);
  setTimeout(() => process.exit(), CLOSE_TIMEOUT_MS).unref();
});

function setTargets(targets: readonly ProbeTarget[]): void {
  const wanted = new Map(targets.map((target) => [JSON.stringify(target), target]));
  for (const [key, over] of probes) {
    if (wanted.has(key)) continue;
    over.abort();
    probes.delete(key);
  }
  for (const [key, target] of wanted) {
    if (probes.has(key)) continue;
    const over = new AbortController();
    probes.set(key, over);
    void probe(target, over.signal);
  }
}

async function probe({ kind, url, pids }: ProbeTarget, signal: AbortSignal): Promise<void> {
  const address = new URL(url);
  const intervalMs = kind === "kubernetes" ? KUBERNETES_INTERVAL_MS : INTERVAL_MS;
  let writer: Writer | undefined;
  let hasStarted = false;
  while (!signal.aborted) {
    const fromMs = nowMs();
    let isValid = hasStarted;
    let error: string | undefined;
    const watching = setInterval(() => (isValid &&= pids.every(isRunning)), STATE_POLL_INTERVAL_MS);
    try {
      writer ??= await WRITERS[kind](address);
      await writer.write();
      hasStarted = true;
    } catch (cause) {
      error = String(cause);
      void close(writer);
      writer = undefined;
    }
    clearInterval(watching);
    const sample: ProbeSample = { server: address.host, fromMs, toMs: nowMs(), isValid, error };
    process.send?.(sample, undefined, undefined, () => {});
    await sleep(Math.max(0, fromMs + intervalMs - nowMs()), undefined, { signal }).catch(() => {});
  }
  await close(writer);
}

async function close(writer: Writer | undefined): Promise<void> {
  try {
    await writer?.close();
  } catch {
    // The server has already closed the connection.
  }
}

/** False for a process that is stopped or has exited. */
function isRunning(pid: number): boolean {
  try {
    return /^State:\s+[RSD]/m.test(readFileSync(`/proc/${pid}/status`, "utf8"));
  } catch {
    return false;
  }
}

function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
