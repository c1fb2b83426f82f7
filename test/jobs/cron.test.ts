/** Cron schedules, on the manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, describeJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { SEED } from "../seed.ts";
import { sample } from "../support/extent.ts";
import { EXPRESSIONS, runFleet } from "./cron-fleet.ts";

const DAY = 86_400_000;

async function start(t, time) {
  const clock = new ManualClock({ wallMs: Date.parse(time) });
  const locks = await connect(memory({ clock, name: t.name }));
  t.after(() => locks.close());
  const attempt = async (at, options) => {
    await clock.advance(Date.parse(at) - clock.wallMs());
    const { status, period } = await locks.oncePer("job", { onWarning() {}, ...options }, () => {});
    return `${status} ${period.key}`;
  };
  return { clock, locks, attempt };
}

for (const [timeZone, change] of sample(
  [
    ["Europe/Berlin", "2027-03-28"],
    ["Europe/Berlin", "2027-10-31"],
    ["America/Nuuk", "2027-03-28"],
    ["America/Havana", "2027-03-14"],
    ["Australia/Lord_Howe", "2027-04-04"],
  ],
  2,
)) {
  test(`three hosts run each tick once in ${timeZone} around ${change}`, async () => {
    const clock = new ManualClock({ seed: SEED });
    const [fromMs, toMs] = [Date.parse(change) - DAY, Date.parse(change) + DAY];
    let ticks = 0;
    for (const cron of EXPRESSIONS) ticks += await runFleet(cron, timeZone, fromMs, toMs, () => clock.random());
    assert.ok(ticks > 200);
  });
}

test("each form of expression selects the latest tick", async (t) => {
  const { locks } = await start(t, "2027-03-10T12:34:56Z");
  for (const [cron, key] of [
    ["*/10 * * * * *", "2027-03-10T12:34:50Z"],
    ["5/15\t*  * * ? ", "2027-03-10T12:20:00Z"],
    ["0 3 * JAN-MAR SUN", "2027-03-07T03:00:00Z"],
    ["0 3 * * 7", "2027-03-07T03:00:00Z"],
    ["0 0 L * *", "2027-02-28T00:00:00Z"],
    ["0 0 29 2 *", "2024-02-29T00:00:00Z"],
    ["@midnight", "2027-03-10T00:00:00Z"],
    ["@yearly", "2027-01-01T00:00:00Z"],
    ["@weekends", "2027-03-07T00:00:00Z"],
    ["@secondly", "2027-03-10T12:34:56Z"],
    ["*/90 * * * *", "2027-03-10T12:00:00Z"],
    ["0 3 * February Monday", "2027-02-22T03:00:00Z"],
    ["0 22-2 * * *", "2027-03-10T02:00:00Z"],
    ["0 3 * * fri-mon", "2027-03-08T03:00:00Z"],
    ["0 0 L-3 * *", "2027-02-25T00:00:00Z"],
    ["0 0 L-30 * *", "2027-03-01T00:00:00Z"],
    ["0 0 */1 * mon", "2027-03-08T00:00:00Z"],
    ["0 0 0 1-31 * mon", "2027-03-08T00:00:00Z"],
    ["0 0 1-31 * mon", "2027-03-10T00:00:00Z"],
    ["0 0 13 * +fri", "2026-11-13T00:00:00Z"],
    ["0 0 * 2 1#5", "2016-02-29T00:00:00Z"],
    ["1,,2 3 * * *", "2027-03-10T03:02:00Z"],
  ]) {
    const { status, period } = await locks.oncePer(cron, { cron, timeZone: "UTC", onWarning() {} }, () => {});
    assert.deepEqual([status, period.key], ["ran", key], cron);
    assert.equal((await describeJob(locks, cron)).schedule.cron, cron.trim().replaceAll(/\s+/g, " "));
    assert.equal((await locks.jobStatus(cron)).period.key, key);
  }
});

test("an expression may name its time zone, as in Kubernetes", async (t) => {
  const { attempt } = await start(t, "2027-01-12T04:00Z");
  const cron = "CRON_TZ=Asia/Tokyo 0 13 * * *";
  assert.equal(await attempt("2027-01-12T04:00Z", { cron }), "ran 2027-01-12T13:00:00+09:00");
  await assert.rejects(attempt("2027-01-12T04:00Z", { cron, timeZone: "UTC" }), /different time zones/);
});

test("expressions that would be misread or have no tick are refused with advice", async (t) => {
  const { attempt } = await start(t, "2027-01-12T04:00Z");
  for (const [cron, advice] of [
    ["0 12 * * ? *", /EventBridge/],
    ["0 12 ? * 2 *", /EventBridge/],
    ["@every 1h30m", /--once-per/],
    ["* * 2 * 3 0L", /exists in Europe\/Berlin/],
    ["0 0-99999999999 * * *", /invalid/],
    ["TZ=Mars 0 3 * * *", /IANA/],
  ]) {
    const refusal = attempt("2027-01-12T04:00Z", { cron, timeZone: "Europe/Berlin" });
    await assert.rejects(refusal, { code: "CONFIG", message: advice }, cron);
  }
});

test("a stray space is refused with the likely expression", async (t) => {
  const { attempt } = await start(t, "2027-01-12T04:00Z");
  for (const [cron, likely] of [
    ["0 9, 17 * * *", "0 9,17 * * *"],
    ["0 9 ,17 * * *", "0 9,17 * * *"],
    ["0 9 * * 1, 3", "0 9 * * 1,3"],
    ["* /5 * * * *", "*/5 * * * *"],
    ["0 9 /2 * * *", "0 9/2 * * *"],
    ["0 /5 9, 17 * * *", "0/5 9,17 * * *"],
    ["*/ 5 * * * *", "*/5 * * * *"],
    ["0 9 - 17 * * *", "0 9-17 * * *"],
    ["0 0 9, 17 * * *", "0 0 9,17 * * *"],
    ["TZ=UTC 0 9,\t17 * * *", "0 9,17 * * *"],
  ]) {
    const isAdvice = ({ code, message }) => code === "CONFIG" && message.endsWith(`Did you mean "${likely}"?`);
    await assert.rejects(attempt("2027-01-12T04:00Z", { cron }), isAdvice, cron);
  }
  // A trailing comma that shifts no field is harmless.
  assert.equal(await attempt("2027-01-12T04:00Z", { cron: "0 4, * * *", timeZone: "UTC" }), "ran 2027-01-12T04:00:00Z");
});

test("six fields are accepted if five would have the same ticks, or be invalid", async (t) => {
  for (const [cron, time] of [
    ["0 /5 * * * ?", "04:35"],
    ["0 0 /2 * * *", "04:00"],
    ["0 30 /2 * * *", "04:30"],
    ["0 30, 3 * * *", "03:30"],
  ]) {
    const { attempt } = await start(t, `2027-01-12T${time}Z`);
    assert.equal(await attempt(`2027-01-12T${time}Z`, { cron, timeZone: "UTC" }), `ran 2027-01-12T${time}:00Z`);
  }
});

test("a fixed time in a gap that ends at midnight has its tick at midnight", async () => {
  const [fromMs, toMs] = [Date.parse("2027-03-26"), Date.parse("2027-03-30")];
  for (const cron of ["30 23 * * *", "0 23 * * sat", "30 23 * * sun", "0,30 0,22,23 * * *", "*/20 23 * * *"]) {
    assert.ok(await runFleet(cron, "America/Nuuk", fromMs, toMs, () => 0.6), cron);
  }
});

test("an hourly job runs in both repeated hours, however it is written", async (t) => {
  const { attempt } = await start(t, "2027-10-31T00:00Z");
  const options = { cron: "0 0-23/1 * * *", timeZone: "Europe/Berlin" };
  assert.equal(await attempt("2027-10-31T00:00Z", options), "ran 2027-10-31T02:00:00+02:00");
  assert.equal(await attempt("2027-10-31T01:00Z", options), "ran 2027-10-31T02:00:00+01:00");
});

test("a scheduler that fires a fixed time in both repeated hours runs it once", async (t) => {
  const { attempt } = await start(t, "2027-10-31T00:00Z");
  const options = { cron: "30 2 * * *", timeZone: "Europe/Berlin" };
  assert.equal(await attempt("2027-10-31T00:30Z", options), "ran 2027-10-31T02:30:00+02:00");
  assert.equal(await attempt("2027-10-31T01:30Z", options), "done 2027-10-31T02:30:00+02:00");
});

test("the default time zone is the host's", async (t) => {
  const { TZ } = process.env;
  t.after(() => (TZ === undefined ? delete process.env.TZ : (process.env.TZ = TZ)));
  const { attempt } = await start(t, "2027-01-12T04:00Z");
  process.env.TZ = "America/Los_Angeles";
  assert.equal(await attempt("2027-01-12T04:00Z", { cron: "0 20 * * *" }), "ran 2027-01-11T20:00:00-08:00");
  process.env.TZ = "CET-1CEST,M3.5.0,M10.5.0/3";
  await assert.rejects(attempt("2027-01-12T04:00Z", { cron: "0 20 * * *" }), /no IANA name/);
});

test("a new expression or time zone neither drops nor repeats a tick", async (t) => {
  const { attempt } = await start(t, "2027-01-12T03:00Z");
  assert.match(await attempt("2027-01-12T03:00Z", { cron: "0 3 * * *", timeZone: "UTC" }), /^ran/);
  assert.match(await attempt("2027-01-12T03:01Z", { cron: "0 * * * *", timeZone: "UTC" }), /^done/);
  assert.match(await attempt("2027-01-12T03:02Z", { cron: "0 4 * * *", timeZone: "Europe/Berlin" }), /^done/);
  assert.match(await attempt("2027-01-12T04:00Z", { cron: "0 * * * *", timeZone: "UTC" }), /^ran/);
});

test("hosts can move from windows to cron one at a time", async (t) => {
  const { attempt } = await start(t, "2027-01-01T00:00Z");
  const [window, cron] = [{ period: "45m" }, { cron: "*/45 * * * *", timeZone: "UTC" }];
  const seen = [];
  for (const [time, ...hosts] of [
    ["00:00", window, cron],
    ["00:45", cron, window],
    ["01:00", window, cron],
    ["01:45", window, cron],
    ["02:00", cron, window],
  ]) {
    const results = [];
    for (const host of hosts) results.push((await attempt(`2027-01-01T${time as string}Z`, host)).split(" ")[0]);
    seen.push(results.join());
  }
  assert.deepEqual(seen, ["ran,done", "ran,done", "done,ran", "ran,done", "ran,done"]);
});

test("a recent tick stays claimed, and an older one needs backfill", async (t) => {
  const { clock, locks } = await start(t, "2027-01-01T03:00Z");
  const warnings = [];
  const options = {
    cron: "0 3 * * *",
    timeZone: "UTC",
    at: clock.wallMs(),
    onWarning: (w) => warnings.push(w.message),
  };
  await locks.oncePer("job", options, () => {});
  await clock.advance(14 * DAY);
  assert.equal((await locks.oncePer("job", options, assert.fail)).status, "done");
  await clock.advance(2 * DAY);
  await assert.rejects(locks.oncePer("job", options, assert.fail), /too long ago.*backfill/);
  assert.equal((await locks.oncePer("job", { ...options, backfill: true }, () => {})).status, "ran");
  assert.equal((await locks.oncePer("job", { ...options, backfill: true }, assert.fail)).status, "done");
  assert.match(warnings.join("\n"), /^[^\n]*too old to tell[^\n]*$/);
});

test("invalid schedules are rejected and leave no record", async (t) => {
  const { locks } = await start(t, "2027-01-01T00:00Z");
  const expressions = ["", "* * * *", "* * * * * * *", "60 * * * *", "*/0 * * * *", "0 0 30 2 *", "@reboot", "@often"];
  const zones = ["Mars", "BST", "ast", "NST", ""];
  for (const options of [
    ...[...expressions, "2027-01-01T00:00:00", `${"0,".repeat(200)}0 * * * *`, 5, null].map((cron) => ({ cron })),
    ...zones.flatMap((timeZone) => [
      { cron: "@daily", timeZone },
      { period: "1d", timeZone },
    ]),
    { cron: "@daily", period: "1d" },
    { cron: "@daily", runKey: "a" },
  ]) {
    await assert.rejects(locks.oncePer("job", options, assert.fail), { code: "CONFIG" }, JSON.stringify(options));
  }
  assert.equal(await locks.jobStatus("job"), null);
});
