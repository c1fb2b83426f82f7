/** Warnings about attempts that a scheduler with the job's schedule would not have started. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, describeJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

const NIGHTLY = { cron: "0 3 * * *" };
const RETRIED = { ...NIGHTLY, retryFailed: true };
const DELAYED = { maxDelayMs: 2 * 3_600_000 };
const FAILING = { fails: true };
const NEW_YORK = "America/New_York";

/** Each attempt is a time in January 2027, its options and the warning that it causes. */
const CASES = {
  "CRON_TZ is named, even with retryFailed": [
    { CRON_TZ: NEW_YORK },
    ["04T17:00", { cron: "0 9-17 * * *" }],
    ["04T18:00", { cron: "0 9-17 * * *" }, /does not run.*CRON_TZ.*--time-zone\) to America\/New_York/],
    ["04T19:00", { cron: "0 9-17 * * *", retryFailed: true }, /CRON_TZ/],
  ],
  "an unrelated CRON_TZ is not named": [{ CRON_TZ: NEW_YORK }, ["04T12:00", NIGHTLY, /^(?!.*TZ).*--run-key/]],
  "an invalid CRON_TZ is ignored": [{ CRON_TZ: "Mars" }, ["04T12:00", NIGHTLY, /not at a tick/]],
  "TZ in a crontab is named": [
    { TZ: NEW_YORK },
    ["04T03:00", NIGHTLY, /to UTC\. TZ sets/],
    ["05T02:00", NIGHTLY, /time zone.* TZ sets/],
  ],
  "TZ is named if the job has another zone": [
    { TZ: NEW_YORK },
    ["04T08:00", { ...NIGHTLY, timeZone: "UTC" }, /which TZ names.* to America\/New_York\.$/],
  ],
  "another day is reported": [{}, ["04T03:00", { cron: "0 3 * * 2" }, /scheduler's expression/]],
  "an early host is reported": [{}, ["04T02:59:30", NIGHTLY, /this host's clock/]],
  "retries are not reported as late": [
    {},
    ["04T03:00", { ...NIGHTLY, ...FAILING }],
    ["04T04:00", NIGHTLY, /ran and failed/],
    ["05T03:00", { ...RETRIED, ...FAILING }],
    ["05T05:00", RETRIED],
    ["05T05:30", RETRIED],
    ["06T03:20", RETRIED],
    ["06T03:21", RETRIED],
  ],
  "with retryFailed, an attempt that is dropped after a success is reported": [
    {},
    ["04T03:00", RETRIED],
    ["04T03:04", RETRIED],
    ["04T03:10", RETRIED, /does not run/],
    ["04T09:00", RETRIED, /does not run/],
    ["05T03:00", { ...RETRIED, ...FAILING }],
    ["05T05:00", RETRIED],
    ["05T20:00", RETRIED, /does not run/],
  ],
  "with retryFailed, surplus attempts in short periods are reported": [
    {},
    ...["00:00", "00:30", "01:00", "01:30", "02:00"].map((time) => [
      `04T00:${time}`,
      { ...RETRIED, cron: "* * * * *" },
    ]),
    ["04T00:02:30", { ...RETRIED, cron: "* * * * *" }, /more attempts than ticks/],
  ],
  "lateness is named before another zone": [
    { TZ: "Africa/Lagos" },
    ["04T03:02", NIGHTLY, /62 min late.*--max-delay.*Only if the scheduler uses that zone/],
  ],
  "a declared delay is not reported, and a longer one is": [
    { TZ: "Africa/Lagos" },
    ["04T03:02", { ...NIGHTLY, ...DELAYED }],
    ["04T04:01", { ...RETRIED, ...DELAYED }],
    ["04T04:06", { ...RETRIED, ...DELAYED }, /126 min late/],
  ],
  "a declared delay also applies to windows": [
    {},
    ["04T03:00", { period: "1d", ...DELAYED }],
    ["04T05:00", { period: "1d", ...DELAYED }],
    ["04T06:00", { period: "1d", retryFailed: true, ...DELAYED }, /does not run.*--max-delay/],
  ],
  "a declared delay beyond the period is reported": [
    {},
    ["04T03:00", { cron: "0 * * * *", ...DELAYED }, /longer than the period/],
  ],
  "with retryFailed, a constant delay is reported": [{}, ["04T08:00", RETRIED], ["05T08:00", RETRIED, /not at a tick/]],
  "with retryFailed, a tick that no attempt reached is reported": [
    {},
    // The scheduler's zone is an hour behind, so it omits the first tick of each day.
    ...["04T10:00", "04T11:00"].map((time) => [time, { ...RETRIED, cron: "0 9-11 * * *" }]),
    ["04T12:00", { ...RETRIED, cron: "0 9-11 * * *" }, /does not run/],
    ["05T10:00", { ...RETRIED, cron: "0 9-11 * * *" }, /no run started for the tick at 2027-01-05T09:00:00Z/],
    ["05T11:00", { ...RETRIED, cron: "0 9-11 * * *" }],
  ],
  "backfills and manual runs are not reported": [
    {},
    ["04T12:00", { ...NIGHTLY, backfill: true }],
    ["04T13:00", { ...NIGHTLY, at: Date.parse("2027-01-02T12:00Z") }],
    ["04T14:00", { period: "1d", runKey: "manual" }],
  ],
  "a scheduler that fires more often than a short period is reported": [
    {},
    ...["00:00", "00:30", "01:00", "01:30", "02:00"].map((time) => [`04T00:${time}`, { cron: "* * * * *" }]),
    ["04T00:02:30", { cron: "* * * * *" }, /more attempts than ticks/],
  ],
};

for (const [title, [environment, ...attempts]] of Object.entries(CASES)) {
  test(title, async (t) => {
    delete process.env.CRON_TZ;
    Object.assign(process.env, { TZ: "UTC" }, environment);
    const clock = new ManualClock({ wallMs: Date.UTC(2027, 0) });
    const locks = await connect(memory({ clock }));
    t.after(() => locks.close());
    for (const [time, { fails, ...options }, expected] of attempts) {
      await clock.advance(Date.parse(`2027-01-${time}Z`) - clock.wallMs());
      const messages = [];
      const onWarning = ({ message }) => messages.push(message);
      const attempt = locks.oncePer("job", { ...options, onWarning }, () => assert.ok(!fails));
      await (fails ? assert.rejects(attempt) : attempt);
      assert.equal(messages.length, expected ? 1 : 0, `${time}: ${messages.join()}`);
      if (expected) assert.match(messages[0], expected);
    }
  });
}

test("a fixed time that fires again in a repeated hour is not reported", async (t) => {
  const clock = new ManualClock({ wallMs: Date.parse("2027-10-31T00:30Z") });
  const locks = await connect(memory({ clock }));
  t.after(() => locks.close());
  const warnings = [];
  const options = { cron: "30 2 * * *", timeZone: "Europe/Berlin", onWarning: (each) => warnings.push(each) };
  await locks.oncePer("job", options, () => {});
  await clock.advance(3_600_000);
  assert.deepEqual([(await locks.oncePer("job", options, assert.fail)).status, warnings], ["done", []]);
});

test("an attempt that waits for a long run and is then dropped is reported", async (t) => {
  const clock = new ManualClock({ wallMs: Date.parse("2027-01-04T03:00Z") });
  const locks = await connect(memory({ clock }), { ttlMs: 86_400_000 });
  t.after(() => locks.close());
  const messages = [];
  const options = { ...RETRIED, timeZone: "UTC", waitMs: 86_400_000, onWarning: (each) => messages.push(each.message) };
  const [started, finish] = [Promise.withResolvers(), Promise.withResolvers()];
  const first = locks.oncePer("job", options, () => {
    started.resolve();
    return finish.promise;
  });
  await started.promise;
  await clock.advance(3_600_000);
  const second = locks.oncePer("job", options, assert.fail);
  while ((await locks.query()).pending.length === 0) await clock.advance(1);
  await clock.advance(3_600_000);
  finish.resolve();
  await first;
  assert.equal((await second).status, "done");
  assert.match(messages.join(), /does not run/);
});

test("a declared delay is validated and stored, and postpones overdue", async (t) => {
  const clock = new ManualClock({ wallMs: Date.parse("2027-01-04T03:00Z") });
  const locks = await connect(memory({ clock }));
  t.after(() => locks.close());
  const schedule = { ...NIGHTLY, timeZone: "UTC", ...DELAYED };
  for (const maxDelayMs of [-1, NaN, Infinity, "2h"]) {
    await assert.rejects(locks.oncePer("job", { ...schedule, maxDelayMs }, assert.fail), { code: "CONFIG" });
  }
  await locks.oncePer("job", schedule, () => {});
  await clock.advance(Date.parse("2027-01-05T05:04Z") - clock.wallMs());
  const job = await describeJob(locks, "job");
  assert.deepEqual([job.schedule, job.isOverdue], [schedule, false]);
  await clock.advance(120_000);
  assert.equal((await describeJob(locks, "job")).isOverdue, true);
});
