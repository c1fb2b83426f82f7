/** A memory store with a recovery gate. */
import { DEFAULT_RECOVERY_MS, RecoveryGate } from "../../src/core/contract/recovery-gate.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { createWorld, watchWarnings } from "./unreliable-store.ts";

/** Clients of one server, whose marker the test controls. */
export function createServer(t, recoveryMs = DEFAULT_RECOVERY_MS) {
  const { clock, join } = createWorld();
  const marker = { lossAtMs: undefined, checks: 0, latencyMs: 0, error: undefined };
  async function check() {
    marker.checks++;
    const { lossAtMs, error } = marker;
    if (marker.latencyMs > 0) await sleep(clock, marker.latencyMs);
    if (error !== undefined) throw error;
    return lossAtMs === undefined ? undefined : { cause: "failover", ageMs: clock.monotonicMs() - lossAtMs };
  }
  async function client(defaults) {
    const joined = await join(defaults);
    const gate = new RecoveryGate(clock, recoveryMs, check);
    joined.store.gateOf = () => gate;
    return { ...joined, gate };
  }
  /** Clients notice it only through the age of their last check, as behind a pooler. */
  async function failOver() {
    await clock.advance(1_000);
    marker.lossAtMs = clock.monotonicMs();
  }
  return { clock, marker, client, failOver, warnings: watchWarnings(t, "HOLDFAST_RETRYING") };
}
