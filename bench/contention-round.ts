/** The figures of one contended round, from the holds that its processes recorded. */
import type { Sample } from "./sample.ts";

export interface Round {
  /** Grants per second. */
  readonly rate: number;
  /** Grants per second to another process than the previous holder. */
  readonly changeRate: number;
  readonly waits: readonly number[];
}

interface Hold {
  readonly holder: number;
  readonly requested: number;
  readonly granted: number;
  readonly released: number;
}

/** A shorter gap between two holds is an ordinary handoff or polling interval. */
const MIN_STALL_MS = 50;

/** In the order of their grants. Throws if two overlap. */
export function holdsOf(samples: readonly Pick<Sample, "holds">[]): Hold[] {
  const holds = samples
    .flatMap((sample, holder) =>
      sample.holds.map(([requested, granted, released]) => ({ holder, requested, granted, released })),
    )
    .sort((left, right) => left.granted - right.granted);
  if (holds.some(({ granted }, index) => granted < (holds[index - 1]?.released ?? 0)))
    throw new Error("the lock had two holders");
  return holds;
}

/** The total of the gaps between holds after `sinceMs` that are too long for a handoff. Throws if two holds overlap. */
export function stallMs(samples: readonly Pick<Sample, "holds">[], sinceMs: number): number {
  const holds = holdsOf(samples).filter(({ released }) => released > sinceMs);
  if (holds.length === 0) throw new Error("no process held the lock afterwards");
  return holds
    .map(({ granted }, index) => granted - (holds[index - 1]?.released ?? sinceMs))
    .filter((gapMs) => gapMs >= MIN_STALL_MS)
    .reduce((sum, gapMs) => sum + gapMs, 0);
}

/** Throws if two holds overlap. Requests that outlast the round count as waits, but their slow drain does not lower the rate. */
export function roundOf(samples: readonly Pick<Sample, "holds">[], roundMs: number): Round {
  const holds = holdsOf(samples);
  const endMs = Math.min(...holds.map(({ requested }) => requested)) + roundMs;
  const inTime = holds.filter(({ granted }) => granted < endMs);
  const changes = inTime.filter(({ holder }, index) => index > 0 && holder !== inTime[index - 1]?.holder);
  return {
    rate: (inTime.length * 1_000) / roundMs,
    changeRate: (changes.length * 1_000) / roundMs,
    waits: holds.map(({ requested, granted }) => granted - requested),
  };
}
