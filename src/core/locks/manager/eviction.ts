/** Evicts a holder, and leaves a note of that for listings. */
import { NotSupportedError } from "../../../runtime/errors.ts";
import { waitAtMost } from "../../../runtime/timeouts.ts";
import type { Client, Engine } from "../../contract/engine.ts";
import { EVICTION_NOTES, NOTE_TIMEOUT_MS, noteLabel } from "../../contract/eviction-notes.ts";
import { withLabel } from "../codec.ts";

/** Only covers the time between the grant of a note and its release. */
const NOTE_LEASE_MS = 5_000;
/** A store extends a shorter grace period for a holder that polls. */
const MIN_NOTE_MS = 5_000;

export interface Eviction {
  readonly name: string;
  readonly token: bigint;
  /** Default: the rest of the holder's lease. */
  readonly graceMs: number | undefined;
}

/** Resolves to false if no holder has the token. */
export async function evictHolder(engine: Engine, client: Client, eviction: Eviction): Promise<boolean> {
  const { name, token } = eviction;
  const graceMs = eviction.graceMs ?? (await timeToStopMs(engine, name, token));
  if (graceMs === undefined || !(await engine.evict(name, token, graceMs))) return false;
  if (graceMs > 0 && engine.traits.minHold) {
    // The eviction has succeeded. Without its note, it is only listed as kept.
    const overdue = new AbortController();
    const note = leaveNote(engine, withLabel(client, noteLabel(name, token)), graceMs, overdue.signal);
    await waitAtMost(engine.clock, NOTE_TIMEOUT_MS, note);
    overdue.abort();
  }
  return true;
}

/**
 * The default grace period, or undefined if no holder has the token. A holder has stopped by the end of its lease, even
 * if it never learns of the eviction.
 */
async function timeToStopMs(engine: Engine, name: string, token: bigint): Promise<number | undefined> {
  const holder = (await engine.inspect(name, { holdersOnly: true })).find((entry) => entry.token === token);
  if (holder === undefined) return undefined;
  if (holder.isReleased === true) return 0;
  if (!engine.traits.minHold) {
    throw new NotSupportedError(
      `the ${engine.traits.engine} engine cannot reserve a lock while its evicted holder stops, so the next holder ` +
        "could overlap with it. Pass { graceMs: 0 } to accept that.",
    );
  }
  return Math.ceil(holder.remainingMs ?? 0);
}

async function leaveNote(engine: Engine, client: Client, graceMs: number, signal: AbortSignal): Promise<void> {
  const grant = await engine.request(
    {
      name: EVICTION_NOTES,
      client,
      mode: "shared",
      limit: Infinity,
      ttlMs: NOTE_LEASE_MS,
      graceMs: 0,
      minHoldMs: Math.max(MIN_NOTE_MS, graceMs),
      wait: false,
      steal: false,
      isInner: true,
    },
    signal,
  );
  await grant?.release();
}
