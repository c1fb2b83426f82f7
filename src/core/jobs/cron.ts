/** Maps an instant to the tick of a cron expression. A period lasts from one tick to the next. */
import { ConfigError } from "../../runtime/errors.ts";
import { earlyToleranceMs, type JobPeriod } from "./period.ts";
import { localClock, shown } from "./time-zone.ts";

export interface TickSchedule {
  readonly cron: string;
  readonly timeZone: string;
  readonly runKey?: undefined;
}

const MAX_EXPRESSION_LENGTH = 256;
const MAX_CACHED_SCHEDULES = 256;
/** `sloppyRanges` allows `5/15`, which Kubernetes and Quartz accept. */
const SYNTAX = { mode: "5-or-6-parts", sloppyRanges: true, fixedTimeRule: "no-wildcard" } as const;
const REQUIREMENT =
  'the cron expression must have five or six fields, such as "30 3 * * *", or be a name such as @daily';

type Croner = Awaited<ReturnType<typeof loadParser>>;

const cache = new Map<string, (atMs: number) => JobPeriod>();

/** Checks what can be checked without the parser, and normalizes white space. Throws `ConfigError`. */
export function checkExpression(cron: unknown): string {
  if (typeof cron === "string" && cron.length <= MAX_EXPRESSION_LENGTH) {
    const expression = cron.trim().replaceAll(/\s+/g, " ");
    // This also excludes the dates that the parser would accept in place of an expression.
    if (/^(@\w+|[\w*?,/#+-]+( [\w*?,/#+-]+){4,5})$/.test(expression)) return expression;
  }
  throw new ConfigError(`${REQUIREMENT}; received ${shown(cron)}`);
}

/** Resolves to a function that returns the period of an instant. Both fail with `ConfigError`. */
export async function loadTicks(schedule: TickSchedule): Promise<(atMs: number) => JobPeriod> {
  const key = `${schedule.timeZone} ${schedule.cron}`;
  const ticks = cache.get(key) ?? compile(await loadParser(), schedule);
  if (cache.size >= MAX_CACHED_SCHEDULES) cache.clear();
  cache.set(key, ticks);
  return ticks;
}

function loadParser() {
  return import("croner");
}

function compile(croner: Croner, { cron, timeZone }: TickSchedule): (atMs: number) => JobPeriod {
  const ticks = new croner.Cron(classified(croner, cron), { ...SYNTAX, timezone: timeZone });
  const toLocal = localClock(timeZone);
  const found = (tick: Date | null | undefined): number => {
    if (tick) return tick.getTime();
    throw new ConfigError(`the cron expression must match a date that exists; received ${shown(cron)}`);
  };
  const between = (ms: number): [startMs: number, endMs: number] => {
    const endMs = found(ticks.nextRun(new Date(Math.floor(ms / 1_000) * 1_000)));
    return [found(ticks.previousRuns(1, new Date(endMs))[0]), endMs];
  };
  // The parser's time zone conversions cost more than the rest of an attempt.
  let [startMs, endMs] = [0, 0];
  return (atMs) => {
    if (atMs < startMs || atMs >= endMs) [startMs, endMs] = between(atMs);
    if (endMs - atMs <= earlyToleranceMs(endMs - startMs)) [startMs, endMs] = between(endMs);
    return { key: withOffset(startMs, toLocal(startMs)), startMs, endMs };
  };
}

/**
 * When the UTC offset changes, a job with fixed times runs once for each of them, and any other job follows the new clock. For
 * cron(8), times are fixed unless the minute or hour field starts with `*`. The parser also excludes steps such as `0-20/2`, so
 * those are expanded to lists. A job for all 24 hours is hourly, however it is written.
 */
function classified({ CronPattern }: Croner, cron: string): string {
  let pattern: InstanceType<typeof CronPattern>;
  try {
    pattern = new CronPattern(cron, undefined, SYNTAX);
  } catch (cause) {
    const problem = (cause as Error).message.replace(/^CronPattern: /, "").replace(/\.$/, "");
    throw new ConfigError(`the cron expression is invalid (${problem}); received ${shown(cron)}`, { cause });
  }
  const fields = pattern.pattern.split(" ");
  const list = (field: string | undefined, matches: readonly number[]): string => {
    if (field !== undefined && /^[*?]/.test(field)) return field;
    return matches.flatMap((isMatch, value) => (isMatch ? value : [])).join();
  };
  const minutes = list(fields.at(-5), pattern.minute);
  const hours = pattern.hour.every(Boolean) ? "*" : list(fields.at(-4), pattern.hour);
  return fields.toSpliced(-5, 2, minutes, hours).join(" ");
}

/** ISO 8601 in local time. The offset distinguishes the two ticks of a repeated hour. */
function withOffset(ms: number, localMs: number): string {
  const offset = new Date(Math.abs(localMs - ms)).toISOString().slice(11, 16);
  const suffix = localMs === ms ? "Z" : `${localMs < ms ? "-" : "+"}${offset}`;
  return new Date(localMs).toISOString().slice(0, 19) + suffix;
}
