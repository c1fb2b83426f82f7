/** Maps an instant to the tick of a cron expression. A period lasts from one tick to the next. */
import { ConfigError } from "../../runtime/errors.ts";
import { checkDialect, hasNumberOutOfRange, inMonthOf, translate } from "./cron-dialects.ts";
import { earlyToleranceMs, type JobPeriod } from "./period.ts";
import { DAY_MS, firstInstant, localClock, shown } from "./time-zone.ts";

export interface TickSchedule {
  /** In a syntax that every release can parse, because they all read the stored schedule. */
  readonly cron: string;
  /** The caller's expression, if it differs from `cron`. */
  readonly written?: string;
  readonly timeZone: string;
  readonly runKey?: undefined;
}

/** The period that begins with one tick. */
export interface Tick extends JobPeriod {
  readonly startMs: number;
  readonly endMs: number;
}

/** Returns the tick of an instant. Unless `isExact` is set, an instant just before a tick is an early timer for it. */
export type Ticks = (atMs: number, options?: { readonly isExact: boolean }) => Tick;

const MAX_EXPRESSION_LENGTH = 256;
const MAX_CACHED_SCHEDULES = 10_000;
/** A run looks at the periods on both sides of its own. */
const MAX_CACHED_TICKS = 4;
/** February 29 can take 40 years to fall on the same weekday again. */
const MAX_SEARCH_DAYS = 40 * 366;
/** `sloppyRanges` allows `5/15`, which Kubernetes and Quartz accept. */
const SYNTAX = { mode: "5-or-6-parts", sloppyRanges: true, fixedTimeRule: "no-wildcard" } as const;
const EXPRESSION = /^(@\w+|[\w*?,/#+-]+( [\w*?,/#+-]+){4,5})$/;
const REQUIREMENT =
  'the cron expression must have five or six fields, such as "30 3 * * *", or be a name such as @daily';

type Croner = Awaited<ReturnType<typeof loadParser>>;
type Pattern = InstanceType<Croner["CronPattern"]>;

const cache = new Map<string, Ticks>();
let parser: Croner | undefined;

/**
 * Checks what can be checked without the parser, and normalizes white space. `timeZone` comes from a prefix such as
 * `CRON_TZ=UTC`, which Kubernetes reads. Throws `ConfigError`.
 */
export function checkExpression(given: unknown): Pick<TickSchedule, "cron" | "written"> & { timeZone?: string } {
  const text = typeof given === "string" && given.length <= MAX_EXPRESSION_LENGTH ? given : "";
  const [, timeZone, written = ""] = /^(?:(?:CRON_)?TZ=(\S+) )?(.*)$/.exec(text.trim().replaceAll(/\s+/g, " ")) ?? [];
  checkSpaces(written);
  // This also excludes the dates that the parser would accept in place of an expression.
  if (!EXPRESSION.test(written)) {
    const advice = written.startsWith("@every ")
      ? ". For an interval, use every in scheduleJob, and otherwise period (--once-per)."
      : "";
    throw new ConfigError(`${REQUIREMENT}; received ${shown(given)}${advice}`);
  }
  checkDialect(written);
  const cron = inMonthOf(31, translate(written));
  return { cron, ...(cron !== written && { written }), ...(timeZone && { timeZone }) };
}

/** A stray space would turn five fields into six, each of which then has the meaning of its neighbor. */
function checkSpaces(expression: string): void {
  const likely = expression.replaceAll(/ ?([,/-]) ?/g, "$1");
  if (likely === expression || expression.split(" ").length < 6 || !EXPRESSION.test(likely)) return;
  // A field may start with a step, as in Quartz. `0 /5 * * * *` has the ticks of `0/5 * * * *`.
  const hasSameTicks = likely === expression.replace(/^(0|0 0) \//, "$1/");
  if (hasSameTicks || hasNumberOutOfRange(likely)) return;
  throw new ConfigError(
    `a field of the cron expression must not contain a space; received ${shown(expression)}. Did you mean "${likely}"?`,
  );
}

export function expressionOf({ cron, written }: TickSchedule): string {
  return written ?? cron;
}

/** Resolves to a function that returns the period of an instant. Both fail with `ConfigError`. */
export async function loadTicks(schedule: TickSchedule): Promise<Ticks> {
  const [expression, { timeZone }] = [expressionOf(schedule), schedule];
  const key = `${timeZone} ${expression}`;
  parser ??= await loadParser();
  const cached = cache.get(key);
  if (cached !== undefined) return cached;
  const ticks = compile(parser, expression, timeZone);
  if (cache.size >= MAX_CACHED_SCHEDULES) cache.clear();
  cache.set(key, ticks);
  return ticks;
}

function loadParser() {
  return import("croner");
}

function compile(croner: Croner, expression: string, timeZone: string): Ticks {
  // Refuses an invalid expression before its first use.
  parse(croner, inMonthOf(31, translate(expression)), expression);
  const toLocal = localClock(timeZone);
  // Parsing and the parser's time zone conversions cost more than the rest of an attempt.
  const recent: Tick[] = [];
  const tickAt = (ms: number): Tick => {
    const known = recent.find(({ startMs, endMs }) => ms >= startMs && ms < endMs);
    if (known !== undefined) return known;
    // Not kept between periods, because each of the parser's patterns has a table of years that takes 80 kB.
    const search = tickSearch(croner, expression, timeZone);
    const endMs = search(Math.floor(ms / 1_000) * 1_000, 1);
    const startMs = search(endMs, -1);
    const tick = { key: withOffset(startMs, toLocal(startMs)), startMs, endMs };
    if (recent.unshift(tick) > MAX_CACHED_TICKS) recent.pop();
    return tick;
  };
  return (atMs, options) => {
    const tick = tickAt(atMs);
    const isEarly = tick.endMs - atMs <= earlyToleranceMs(tick.endMs - tick.startMs);
    // A copy, because the callbacks of all jobs with this expression receive it.
    return { ...(isEarly && !options?.isExact ? tickAt(tick.endMs) : tick) };
  };
}

/**
 * Returns a function that finds the first tick after or before an instant. The parser only searches within a day:
 * across days, it would try every second of a skipped hour in each of 400 years.
 */
function tickSearch(croner: Croner, expression: string, timeZone: string): (fromMs: number, step: 1 | -1) => number {
  const translated = translate(expression);
  const matchesDay = dayMatcher(croner, translated, expression);
  const whole = parse(croner, inMonthOf(31, translated), expression);
  const daily = parse(croner, `${timeFields(whole)} * * *`, expression);
  const times = new croner.Cron(daily.pattern, { ...SYNTAX, timezone: timeZone });
  const toLocal = localClock(timeZone);
  const firstAndLastMs = (["indexOf", "lastIndexOf"] as const).map((find) => {
    return Date.UTC(1970, 0, 1, daily.hour[find](1), daily.minute[find](1), daily.second[find](1));
  });
  const isSkipped = (localMs: number): boolean => toLocal(firstInstant(toLocal, localMs)) !== localMs;
  const dayOf = (ms: number): number => Math.floor(toLocal(ms) / DAY_MS) * DAY_MS;
  // The parser moves a skipped fixed time to the end of the gap only if that is on the same day.
  const tickAfterMidnightGap = (dayMs: number): number | undefined => {
    const lastMs = firstInstant(toLocal, dayMs + (firstAndLastMs[1] as number));
    return daily.isFixedTime && dayOf(lastMs) > dayMs ? firstInstant(toLocal, dayMs + DAY_MS) : undefined;
  };
  return (fromMs, step) => {
    for (let count = 0, dayMs = dayOf(fromMs); count < MAX_SEARCH_DAYS; count++, dayMs += step * DAY_MS) {
      if (!matchesDay(new Date(dayMs))) continue;
      if (!daily.isFixedTime && firstAndLastMs.every((ms) => isSkipped(dayMs + ms))) continue;
      const gapTickMs = tickAfterMidnightGap(dayMs);
      if (step === -1 && gapTickMs !== undefined && gapTickMs < fromMs) return gapTickMs;
      const edgeMs = step === 1 ? firstInstant(toLocal, dayMs) - 1_000 : firstInstant(toLocal, dayMs + DAY_MS);
      const from = new Date(count === 0 ? fromMs : edgeMs);
      const tick = step === 1 ? times.nextRun(from) : times.previousRuns(1, from)[0];
      if (tick && dayOf(tick.getTime()) === dayMs) return tick.getTime();
      if (step === 1 && gapTickMs !== undefined) return gapTickMs;
    }
    throw new ConfigError(
      `the cron expression must match a date that exists, at a time that exists in ${timeZone}; received ${shown(expression)}`,
    );
  };
}

/** Returns a function that tests the day fields against a local midnight, which is given as if it were in UTC. */
function dayMatcher(croner: Croner, translated: string, expression: string): (date: Date) => boolean {
  const byMonthLength = new Map<number, InstanceType<Croner["Cron"]>>();
  return (date) => {
    const length = new Date(Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + 1, 0)).getUTCDate();
    let days = byMonthLength.get(length);
    if (days === undefined) {
      const { pattern } = parse(croner, inMonthOf(length, translated), expression);
      days = new croner.Cron(["0", "0", ...pattern.split(" ").slice(-3)].join(" "), { ...SYNTAX, utcOffset: 0 });
      byMonthLength.set(length, days);
    }
    return days.match(date);
  };
}

function parse({ CronPattern }: Croner, cron: string, expression: string): Pattern {
  try {
    return new CronPattern(cron, undefined, SYNTAX);
  } catch (cause) {
    const problem = (cause as Error).message.replace(/^CronPattern: /, "").replace(/\.$/, "");
    throw new ConfigError(`the cron expression is invalid (${problem}); received ${shown(expression)}`, { cause });
  }
}

/**
 * When the UTC offset changes, a job with fixed times runs once for each of them, and any other job follows the new
 * clock. For cron(8), times are fixed unless the minute or hour field starts with `*`. The parser also excludes steps
 * such as `0-20/2`, so those are expanded to lists. A job for all 24 hours is hourly, however it is written.
 */
function timeFields(pattern: Pattern): string {
  const fields = pattern.pattern.split(" ");
  const list = (field: string | undefined, matches: readonly number[]): string => {
    if (field !== undefined && /^[*?]/.test(field)) return field;
    return matches.flatMap((isMatch, value) => (isMatch ? value : [])).join();
  };
  const hours = pattern.hour.every(Boolean) ? "*" : list(fields.at(-4), pattern.hour);
  return `${fields.at(-6) ?? 0} ${list(fields.at(-5), pattern.minute)} ${hours}`;
}

/** ISO 8601 in local time. The offset distinguishes the two ticks of a repeated hour. */
function withOffset(ms: number, localMs: number): string {
  const offset = new Date(Math.abs(localMs - ms)).toISOString().slice(11, 16);
  const suffix = localMs === ms ? "Z" : `${localMs < ms ? "-" : "+"}${offset}`;
  return new Date(localMs).toISOString().slice(0, 19) + suffix;
}
