/** Three hosts whose schedulers start one job. The schedulers follow cron(8) and share no code with the library. */
import assert from "node:assert/strict";
import { memory } from "../../src/engines/memory/index.ts";
import { connect } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

const MINUTE = 60_000;
const NAMES = { "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *" };
const WORDS = { mon: 1, fri: 5, sat: 6, sun: 0, jan: 1, jul: 7 };

export const EXPRESSIONS = [
  "*/15 9-17 * * mon-fri",
  "*/45 * * * *",
  "@hourly",
  "30 * * * *",
  "0 */2 * * *",
  "0 */5 * * *",
  "23 0-20/2 * * *",
  "@daily",
  "0 1 * * *",
  "30 1 * * *",
  "30 2 * * *",
  "59 23 * * *",
  "0 15 2 * * *",
  "0 2,14 * * *",
  "0 9-17 * * mon-fri",
  "0 22 * * 1-5",
  "@weekly",
  "0 4 1,15 * fri",
  "@monthly",
  "0 0 1 jan,jul *",
];

function valuesOf(field, min, max) {
  const values = new Set();
  for (const part of field.replaceAll(/[a-z]+/g, (word) => WORDS[word]).split(",")) {
    const [range, step = 1] = part.split("/");
    const [from, to = from] = range === "*" ? [min, max] : range.split("-").map(Number);
    for (let value = from; value <= to; value += Number(step)) values.add(value);
  }
  return values;
}

const offsets = new Map();

/** Offsets change only on the half hour. */
function offsetMs(timeZone, ms) {
  if (!offsets.has(timeZone)) {
    const format = new Intl.DateTimeFormat("sv", { timeZone, dateStyle: "short", timeStyle: "medium" });
    offsets.set(timeZone, { format, known: new Map() });
  }
  const { format, known } = offsets.get(timeZone);
  const slot = Math.floor(ms / (30 * MINUTE));
  const startMs = slot * 30 * MINUTE;
  if (!known.has(slot)) known.set(slot, Date.parse(`${format.format(startMs).replace(" ", "T")}Z`) - startMs);
  return known.get(slot);
}

/** The instants at which cron(8) starts a job. Fixed times catch up after a skipped hour and do not repeat. */
export function firings(cron, timeZone, fromMs, toMs) {
  const [minute, hour, day, month, weekday] = (NAMES[cron] ?? cron).split(" ").slice(-5);
  const [minutes, hours] = [valuesOf(minute, 0, 59), valuesOf(hour, 0, 23)];
  const [days, months, weekdays] = [valuesOf(day, 1, 31), valuesOf(month, 1, 12), valuesOf(weekday, 0, 6)];
  const matches = (localMs) => {
    if (!minutes.has((localMs / MINUTE) % 60)) return false;
    const date = new Date(localMs);
    const onDay = [days.has(date.getUTCDate()), weekdays.has(date.getUTCDay())];
    const isDay = day === "*" || weekday === "*" ? onDay.every(Boolean) : onDay.some(Boolean);
    return isDay && hours.has(date.getUTCHours()) && months.has(date.getUTCMonth() + 1);
  };
  const isWild = minute.startsWith("*") || hour.startsWith("*");
  const found = [];
  let handledMs = fromMs + offsetMs(timeZone, fromMs) - MINUTE;
  for (let ms = fromMs; ms < toMs; ms += MINUTE) {
    const localMs = ms + offsetMs(timeZone, ms);
    let fires = isWild && matches(localMs);
    for (; handledMs < localMs; handledMs += MINUTE) fires ||= !isWild && matches(handledMs + MINUTE);
    if (fires) found.push(ms);
  }
  return found;
}

/**
 * Asserts that each tick runs once. Timers are up to 2.4 s early or late, and one start in ten is up to 45% of a period late,
 * which is reported only beyond 100 s and always beyond 5 minutes.
 */
export async function runFleet(cron, timeZone, fromMs, toMs, random) {
  const ticks = firings(cron, timeZone, fromMs, toMs);
  const clock = new ManualClock({ wallMs: fromMs - MINUTE });
  const name = crypto.randomUUID();
  const hosts = await Promise.all(["a", "b", "c"].map((label) => connect(memory({ clock, name }), { label })));
  const warnings = [];
  const options = { cron, timeZone, onWarning: ({ code }) => warnings.push(code) };
  for (const [index, tickMs] of ticks.entries()) {
    const gapMs = (ticks[index + 1] ?? toMs) - tickMs;
    const delayMs = () => Math.floor(random() < 0.1 ? random() * 0.45 * gapMs : random() * 4_800 - 2_400);
    const starts = hosts.map((host) => ({ host, atMs: tickMs + delayMs() })).sort((a, b) => a.atMs - b.atMs);
    const runs = [];
    for (const { host, atMs } of starts) {
      await clock.advance(atMs - clock.wallMs());
      await host.oncePer("job", options, (_, { startMs }) => runs.push(startMs));
      const count = warnings.splice(0).length;
      const where = `${cron} in ${timeZone} at ${new Date(atMs).toISOString()}`;
      if (atMs - tickMs <= 100_000) assert.equal(count, 0, where);
      // A repeated hour may bring the tick's local time again.
      const isSameOffset = offsetMs(timeZone, atMs) === offsetMs(timeZone, tickMs);
      if (atMs - tickMs > 5 * MINUTE && isSameOffset) assert.equal(count, 1, where);
    }
    assert.deepEqual(runs, [tickMs], `${cron} in ${timeZone} at ${new Date(tickMs).toISOString()}`);
  }
  await Promise.all(hosts.map((host) => host.close()));
  return ticks.length;
}
