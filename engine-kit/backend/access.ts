/** Direct calls to the `RecordBackend` under a lock manager. The engine hides many violations of that contract. */
import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "../../src/core/record/backend.ts";

/** The record engine publishes each backend that it has opened. */
const OPENED = "holdfast:internal:record-backend";
const RETAIN_MS = 600_000;

/** A backend in this process or in a peer. */
export interface Records {
  read(key: string): Promise<StoredRecord>;
  swap(key: string, expected: string | null, change: RecordChange): Promise<SwapResult>;
}

/** Returns the backend that `connect` opened, if any. Nothing else may connect meanwhile. */
export async function backendOpenedBy(connect: () => Promise<unknown>): Promise<RecordBackend | undefined> {
  let backend: RecordBackend | undefined;
  const listener = (message: unknown): void => void (backend = message as RecordBackend);
  subscribe(OPENED, listener);
  await connect().finally(() => unsubscribe(OPENED, listener));
  return backend;
}

/** The case has a timeout, so its calls need none. */
export function recordsOf(backend: RecordBackend): Records {
  return {
    read: (key) => backend.read(key, new AbortController().signal),
    swap: (key, expected, change) => backend.swap(key, expected, change, new AbortController().signal),
  };
}

/** A write of `{ text }`, which may be deleted `retainMs` after `record` was read. */
export function changeAfter(record: StoredRecord, text: string, retainMs: number = RETAIN_MS): RecordChange {
  const expiresAtMs = Math.ceil((record.nowMs ?? Date.now()) + retainMs);
  return { body: JSON.stringify({ text }), isFree: true, expiresAtMs, wake: [] };
}

/** Creates or replaces a record that no other client writes. Returns its new version. */
export async function write(records: Records, key: string, text: string, retainMs?: number): Promise<string> {
  const record = await records.read(key);
  const result = await records.swap(key, record.version, changeAfter(record, text, retainMs));
  assert.ok(result.ok, "swap must accept the version that read has just returned");
  return result.version;
}
