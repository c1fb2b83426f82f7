/** Replicas that schedule one job and share a manual clock, which starts at 2025-01-01T00:00:00Z. */
import { scheduleJob } from "../../src/index.ts";
import { createWorld, track } from "../core/unreliable-store.ts";

export const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
export const HOURLY = { cron: "0 * * * *", timeZone: "UTC" };
export const TEN_MINUTES = { cron: "*/10 * * * *" };
export const never = () => new Promise(() => {});

export function crash({ link }) {
  link.isDown = true;
  return never();
}

export function createFleet() {
  const { clock, join } = createWorld();
  const [runs, reports, messages] = [[], [], []];
  async function start(options = {}, work = (): unknown => undefined, defaults = {}) {
    const replica = await join(defaults);
    const onError = (error, period) => {
      reports.push(error.code ?? error.message);
      messages.push(period === undefined ? error.message : `${period.key} ${error.message}`);
    };
    const schedule = { ...HOURLY, onError, onWarning: onError, ...options };
    const ended = scheduleJob(replica.locks, "job", schedule, (lock, { key, startMs }) => {
      runs.push({ key, replica, lateMs: clock.wallMs() - startMs });
      return work(lock, replica);
    });
    replica.schedule = track(ended);
    await clock.settle();
    return replica;
  }
  const startThree = async (...given) => [await start(...given), await start(...given), await start(...given)];
  return {
    clock,
    join,
    runs,
    reports,
    messages,
    start,
    startThree,
    times: () => runs.map(({ key }) => key.slice(11, 16)),
  };
}
