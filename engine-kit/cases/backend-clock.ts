/** A backend's `nowMs` is the store's clock, as precise as declared. Otherwise a rival expires a lease early. */
import assert from "node:assert/strict";
import type { RecordBackend } from "../../src/core/record/backend.ts";
import { changeAfter, type Records } from "../backend/access.ts";
import type { CaseDefinition } from "../case.ts";
import { nowMs, pause } from "../expect.ts";
import { NotApplicable } from "../stage.ts";

/** Less than the five minutes after which signed requests are commonly refused. */
const CLIENT_OFFSET_MS = 60_000;
const OBSERVE_MS = 2_200;
const SAMPLE_INTERVAL_MS = 50;
/** The engine's allowance for clocks that run at different rates. */
const DRIFT = 0.01;
/** Servers cache the time briefly. */
const TOLERANCE_MS = 50;

/** The backend reported `storeMs` between two readings of this process's monotonic clock. */
interface Sample {
  readonly call: string;
  readonly sentMs: number;
  readonly storeMs: number;
  readonly receivedMs: number;
}

/** Reads, writes and causes a conflict, because each of these results can carry a time. */
async function sampleClock(records: Records, key: string): Promise<Sample[]> {
  const samples: Sample[] = [];
  async function timed<T extends { readonly nowMs?: number | undefined }>(
    call: string,
    send: () => Promise<T>,
  ): Promise<T> {
    const sentMs = nowMs();
    const result = await send();
    if (result.nowMs !== undefined) samples.push({ call, sentMs, storeMs: result.nowMs, receivedMs: nowMs() });
    return result;
  }
  await timed("a read of a missing record", () => records.read(`${key} missing`));
  const record = await timed("a read", () => records.read(key));
  await timed("a swap", () => records.swap(key, record.version, changeAfter(record, "time")));
  await timed("a conflict", () => records.swap(key, null, changeAfter(record, "conflict")));
  return samples;
}

/** A slow reply only widens the interval of its sample, so a stall of the client cannot fail this. */
function assertOneClock(samples: readonly Sample[], backend: RecordBackend, advice: string): void {
  const { clockStepMs = 0, skewMs = 0 } = backend;
  for (const ahead of samples) {
    for (const behind of samples) {
      const maxElapsedMs = ahead.receivedMs - behind.sentMs;
      const errorMs = Math.round(ahead.storeMs - behind.storeMs - maxElapsedMs - DRIFT * Math.abs(maxElapsedMs));
      if (errorMs <= clockStepMs + skewMs + TOLERANCE_MS) continue;
      const finding = `${ahead.call} was ${errorMs} ms ahead of ${behind.call}`;
      assert.fail(`nowMs must be accurate to clockStepMs + skewMs (${clockStepMs + skewMs} ms); ${finding}. ${advice}`);
    }
  }
}

export const BACKEND_CLOCK: readonly CaseDefinition[] = [
  {
    id: "S1/backend-clock-source",
    title: "a backend's nowMs does not follow the client's clock",
    needs: { alone: true, peers: "alone" },
    body: async (stage) => {
      const { backend, records } = await stage.backend();
      const { clockStepMs, skewMs = 0 } = backend;
      if (clockStepMs === undefined) {
        stage.unchecked.push(`that the clients' clocks agree within skewMs (${skewMs} ms)`);
        throw new NotApplicable("the backend declares no clock");
      }
      const samples = await sampleClock(records, stage.recordKey);
      for (const sign of [1, -1]) {
        const peer = await stage.processPeer(undefined, sign * (CLIENT_OFFSET_MS + 2 * (clockStepMs + skewMs)));
        samples.push(...(await sampleClock(peer.records, stage.recordKey)));
      }
      const advice = "The clients' clocks differed. Return the store's time, or omit clockStepMs and set skewMs.";
      assertOneClock(samples, backend, advice);
    },
  },
  {
    id: "S1/backend-clock-step",
    title: "a backend's nowMs advances in milliseconds, with the declared resolution",
    needs: { alone: true },
    body: async (stage) => {
      const { backend, records } = await stage.backend();
      const { clockStepMs, skewMs = 0 } = backend;
      if (clockStepMs === undefined) throw new NotApplicable("the backend declares no clock");
      const samples: Sample[] = [];
      for (const untilMs = nowMs() + OBSERVE_MS; nowMs() < untilMs; await pause(SAMPLE_INTERVAL_MS))
        samples.push(...(await sampleClock(records, stage.recordKey)));
      // After an idle period, the time of the last write no longer passes for the current time.
      await pause(Math.min(2 * (clockStepMs + skewMs) + 5 * TOLERANCE_MS, stage.lateMs));
      samples.push(...(await sampleClock(records, stage.recordKey)));
      assertOneClock(samples, backend, "Return the current time in milliseconds, and declare its resolution.");
      stage.unchecked.push(`that the clocks of all servers agree within skewMs (${skewMs} ms)`);
    },
  },
];
