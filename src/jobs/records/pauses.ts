/** When a job was paused. The ticks of those times are not missed, and all others are. */
import type { Client } from "../../core/contract/engine.ts";
import type { Marker } from "../../core/contract/markers.ts";

const MAX_PAST_PAUSES = 10;
/** Begins the client id of a pause, which has its time on the operator's clock. A restored marker is younger. */
const SINCE = "since:";

/** A start of 0 is unknown. The end is exclusive. */
export type Span = readonly [fromMs: number, untilMs: number];

export interface Pause {
  readonly sinceMs: number;
  readonly client: Client;
}

export interface Pauses {
  readonly current: Pause | null;
  /** Oldest first. */
  readonly past: readonly Span[];
}

export function packPause({ sinceMs, client }: Pause): Client {
  return { ...client, clientId: SINCE + Math.floor(sinceMs) };
}

export function unpackPause({ client, sinceMs }: Marker): Pause {
  const givenMs = client.clientId.startsWith(SINCE) ? Number(client.clientId.slice(SINCE.length)) : Infinity;
  return { client, sinceMs: Math.floor(Math.min(sinceMs, givenMs)) };
}

/** Adds the spans that are new. If there are too many, the oldest that remains also covers all earlier times. */
export function withSpans(past: readonly Span[], added: readonly Span[]): Span[] {
  const spans = [...past, ...added.filter(([, endMs]) => !past.some(([, untilMs]) => untilMs === endMs))];
  spans.sort((left, right) => left[1] - right[1]);
  const kept = spans.slice(-MAX_PAST_PAUSES);
  return kept.map((span, index) => (index === 0 && kept.length < spans.length ? [0, span[1]] : span));
}

/** What two observers know together. A pause that either has seen end is over. */
export function mergedPauses(stored: Pauses, seen: Pauses): Pauses {
  const past = withSpans(stored.past, seen.past);
  const lasts = (pause: Pause | null): boolean =>
    pause !== null && !past.some(([fromMs, untilMs]) => fromMs <= pause.sinceMs && pause.sinceMs < untilMs);
  return { current: [stored.current, seen.current].find(lasts) ?? null, past };
}

export function pausedSpans({ current, past }: Pauses): readonly Span[] {
  return current === null ? past : [...past, [current.sinceMs, Infinity]];
}

/** When the job was last resumed: `Infinity` while it is paused, and 0 if it never was. No earlier tick is due. */
export function resumedMs(pauses: Pauses): number {
  return pausedSpans(pauses).at(-1)?.[1] ?? 0;
}
