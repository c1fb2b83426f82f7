/** The program that every client runs with either lock. It increments a counter that the lock protects. */
import type { RecordedGrant } from "../engine-kit/history/index.ts";
import type { SimulatedProcess } from "../engine-kit/simulation/world.ts";
import { EngineUnavailableError, StaleTokenError } from "../src/runtime/errors.ts";
import { memoryFence } from "../src/fence/memory.ts";
import type { Recording } from "./recording.ts";

export interface Lock {
  /** Resolves when the lock is granted. Naive locks resolve to undefined, because they provide no handle. */
  acquire(): Promise<RecordedGrant | undefined>;
  release(): Promise<void>;
}

const NETWORK_MS = 2;
const RETRY_MS = 100;
const CHECK_INTERVAL_MS = 50;

/** A counter in a database. It rejects stale tokens, and always accepts a client without a token. */
export class Counter {
  readonly #recording: Recording;
  readonly #fence = memoryFence({ name: "counter" });
  #value = 0;

  constructor(recording: Recording) {
    this.#recording = recording;
  }

  get value(): number {
    return this.#value;
  }

  /** Returns null if the token is stale. */
  read(by: string, token: bigint | undefined): number | null {
    return this.#access(by, "read", this.#value, token);
  }

  /** Returns null if the token is stale. */
  write(by: string, value: number, token: bigint | undefined): number | null {
    return this.#access(by, "write", value, token);
  }

  #access(by: string, kind: "read" | "write", value: number, token: bigint | undefined): number | null {
    let accepted = true;
    try {
      if (token !== undefined) this.#fence.enter(token);
    } catch (error) {
      if (!(error instanceof StaleTokenError)) throw error;
      accepted = false;
    }
    if (accepted) this.#value = value;
    const atMs = this.#recording.nowMs;
    this.#recording.data.push({ atMs, by, kind, value, token: token === undefined ? null : String(token), accepted });
    return accepted ? value : null;
  }
}

/**
 * Reads the counter, works for `workMs`, and writes it back incremented. Starts again if the servers are unreachable or
 * the write is rejected.
 */
export async function increment(
  process: SimulatedProcess,
  lock: Lock,
  counter: Counter,
  recording: Recording,
  workMs: number,
): Promise<void> {
  const recorder = recording.recorder(process.name);
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => process.after(ms, resolve));
  for (let done = false; !done;) {
    const request = recorder.request({ name: "lock" });
    let grant: RecordedGrant | undefined;
    try {
      grant = await lock.acquire();
    } catch (error) {
      if (!(error instanceof EngineUnavailableError)) throw error;
      request.refused(error.message);
      await sleep(RETRY_MS);
      continue;
    }
    request.granted(grant);
    watch(
      grant,
      process,
      (held) => request.look(held),
      (why) => request.lost(why),
    );
    await sleep(NETWORK_MS);
    const value = counter.read(process.name, grant?.token);
    await sleep(workMs);
    if (value !== null) {
      const writing = request.writing("counter");
      await sleep(NETWORK_MS);
      done = counter.write(process.name, value + 1, grant?.token) !== null;
      writing.done(done);
      if (done) recording.judge.tell({ kind: "applied", resource: "counter", write: writing.write });
    }
    request.releasing();
    await lock.release();
    request.released();
  }
}

type Signalled = RecordedGrant & { readonly signal?: AbortSignal; isHeld?(): boolean };

/** Records the holder's deadline and the time at which it learns of a loss. */
function watch(
  grant: Signalled | undefined,
  process: SimulatedProcess,
  held: (grant: Signalled) => void,
  lost: (why: string) => void,
): void {
  if (grant?.signal === undefined) return;
  let untilMs = 0;
  const look = (): void => {
    if (grant.isHeld?.() !== true) return;
    const nextMs = process.monotonicMs() + grant.remainingMs();
    if (nextMs > untilMs + 1) held(grant);
    untilMs = nextMs;
    process.after(CHECK_INTERVAL_MS, look);
  };
  look();
  grant.signal.addEventListener("abort", () => lost("expired"));
}
