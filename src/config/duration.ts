/** Parses durations such as `500ms`, `10min`, `1h30m` and `2 days`. */

const UNITS: readonly (readonly [RegExp, number])[] = [
  [/^(ms|msecs?|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1_000],
  // A capital M means a month to systemd and others, so it is not guessed.
  [/^(m|[mM]ins?|[mM]inutes?|MINS?)$/, 60_000],
  [/^(h|hrs?|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, 86_400_000],
  [/^(w|weeks?)$/i, 604_800_000],
];
const TERM = /(\d+(?:\.\d+)?|\.\d+) ?([a-z]+) ?/gi;
const MAX_LENGTH = 64;

/** Whole milliseconds, or undefined if `text` is not a duration. Every number needs a unit. */
export function durationMs(text: string): number | undefined {
  if (text === "" || text.length > MAX_LENGTH || text.replaceAll(TERM, "") !== "") return undefined;
  let totalMs = 0;
  for (const [, amount, unit = ""] of text.matchAll(TERM)) {
    totalMs += Number(amount) * (UNITS.find(([pattern]) => pattern.test(unit))?.[1] ?? NaN);
  }
  return Number.isSafeInteger(Math.round(totalMs)) ? Math.round(totalMs) : undefined;
}
