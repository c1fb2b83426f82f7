/** Generates cron expressions, and compares Holdfast's ticks with those of a scheduler. */
import assert from "node:assert/strict";
import { CronPattern } from "croner";
import { matchesEitherDay } from "../../src/jobs/calendar/cron-dialects.ts";
import { checkSchedule, checkUnambiguous, occurrenceAt } from "../../src/jobs/calendar/schedule.ts";
import { ManualClock } from "../../src/testing/index.ts";

const MONTHS = "January February March April May June July August September October November December".split(" ");
const WEEKDAYS = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday Sunday".split(" ");
const NICKNAMES = "yearly annually monthly Weekly daily midnight hourly minutely secondly weekdays WEEKENDS".split(" ");
const FIELDS = [
  { min: 0, max: 59 },
  { min: 0, max: 59 },
  { min: 0, max: 23 },
  { min: 1, max: 31, special: (n) => ["L", "lw", `${n}W`, `L-${n}`] },
  { min: 1, max: 12, names: MONTHS },
  { min: 0, max: 7, names: WEEKDAYS, special: (n) => [`${n}L`, `${n}#1`, `${n}#5`] },
];
const SKIPS_MS = [1e3, 1e3, 6e4, 36e5, 864e5, 864e5, 864e5, 864e5, 30 * 864e5];

export function* expressions(seed: number, count: number): Generator<{ cron: string; fromMs: number }> {
  const clock = new ManualClock({ seed });
  const between = (min, max) => min + Math.floor(clock.random() * (max - min + 1));
  const oneOf = (values) => values[between(0, values.length - 1)];
  const item = ({ min, max, names, special }: (typeof FIELDS)[number]) => {
    const value = () => {
      const name = names && between(0, 2) === 0 ? oneOf(names) : undefined;
      return name ? oneOf([name, name.slice(0, 3), name.slice(0, 3).toLowerCase()]) : between(min, max);
    };
    const step = oneOf([1, 2, 3, between(1, max), between(1, 2 * max)]);
    const [one, range] = [value(), `${value()}-${value()}`];
    const rare = [
      `${min}-${max}`,
      `${one}-${max + 1}/${step}`,
      ...(special ? ["?", ...special(between(min, max))] : []),
    ];
    return oneOf([one, one, one, range, range, `*/${step}`, `${range}/${step}`, `${one}/${step}`, oneOf(rare)]);
  };
  const field = (each) => (between(0, 1) ? "*" : Array.from({ length: oneOf([1, 1, 2]) }, () => item(each)).join());
  for (let n = 0; n < count; n++) {
    const cron = n < NICKNAMES.length ? `@${NICKNAMES[n]}` : FIELDS.slice(between(0, 1)).map(field).join(" ");
    yield { cron, fromMs: Date.UTC(2027, 0) + between(0, 365 * 86_400) * 1_000 };
  }
}

/** Skips to the end of the second, minute, hour and day in turn, so that a frequent schedule also shows its coarser fields. */
function sample(next: ((afterMs: number) => number) | undefined, fromMs: number) {
  const samples: { afterMs: number; tickMs: number }[] = [];
  for (const unitMs of next ? SKIPS_MS : []) {
    const afterMs = (Math.floor((samples.at(-1)?.tickMs ?? fromMs) / unitMs) + 1) * unitMs - 1_000;
    try {
      samples.push({ afterMs, tickMs: next(afterMs) });
    } catch {
      break; // The scheduler's own search has ended.
    }
  }
  return samples;
}

/**
 * `open` returns the scheduler's search for the next tick in UTC, or undefined if it rejects the expression. Holdfast must have
 * each of those ticks, unless it refuses the expression, and may have others only by POSIX's rule for the day fields.
 */
export async function compare(
  seed: number,
  count: number,
  open: (cron: string) => ((afterMs: number) => number) | undefined,
): Promise<string> {
  const counts = { generated: count, accepted: 0, refused: 0, identical: 0, wider: 0, ticks: 0 };
  for (const { cron, fromMs } of expressions(seed, count)) {
    const samples = sample(open(cron), fromMs);
    if (samples.length === 0) continue;
    const schedule = checkSchedule({ cron, timeZone: "UTC" }, fromMs);
    try {
      checkUnambiguous(schedule);
    } catch (error) {
      assert.match(error.message, /the same to all schedulers/);
      counts.refused++;
      continue;
    }
    // Earlier releases give the stored expression to the parser as it is.
    assert.doesNotThrow(() => new CronPattern(schedule.cron, undefined, { sloppyRanges: true }), cron);
    let isWider = false;
    for (const { afterMs, tickMs } of samples) {
      const { startMs } = (await occurrenceAt(schedule, tickMs)).period;
      assert.equal(startMs, tickMs, `"${cron}" has no tick at ${new Date(tickMs).toJSON()} (seed ${seed})`);
      const before = (await occurrenceAt(schedule, afterMs)).period;
      isWider ||= (before.startMs > afterMs ? before.startMs : before.endMs) !== tickMs;
    }
    assert.ok(!isWider || matchesEitherDay(cron), `"${cron}" has further ticks (seed ${seed})`);
    counts.accepted++;
    counts[isWider ? "wider" : "identical"]++;
    counts.ticks += samples.length;
  }
  assert.ok(counts.identical > count / 5, JSON.stringify(counts));
  return JSON.stringify(counts);
}
