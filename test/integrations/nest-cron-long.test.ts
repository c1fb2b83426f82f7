/** `@Lock` with the `@Cron` and `@Interval` of the real `@nestjs/schedule`. */
import "reflect-metadata";
import assert from "node:assert/strict";
import { cpSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { NestFactory } from "@nestjs/core";
import { eventually } from "../../engine-kit/expect.ts";
import { installPackage } from "../../servers/npm.ts";
import { startRedis } from "../../servers/redis.ts";
import { describeJob, type LockManager } from "../../src/index.ts";
import { HoldfastModule, Lock, LOCKS } from "../../src/integrations/nest/index.ts";
import { systemClock } from "../../src/runtime/clock.ts";
import { ROOT } from "../docs/examples.ts";

// Below the root, the scheduler finds the copy of Nest that creates the application.
const installed = await installPackage("@nestjs/schedule", "12.0.4");
mkdirSync(join(ROOT, ".examples"), { recursive: true });
const folder = mkdtempSync(join(ROOT, ".examples", "nest-cron-"));
after(() => rmSync(folder, { recursive: true }));
for (const name of ["@nestjs/schedule", "cron", "luxon"]) {
  cpSync(join(installed, "node_modules", name), join(folder, "node_modules", name), { recursive: true });
}
const entry = pathToFileURL(join(folder, "node_modules/@nestjs/schedule/dist/index.js"));
const { Cron, CronExpression, Interval, ScheduleModule, SchedulerRegistry } = await import(entry.href);

const YEARLY = "0 0 1 1 *";
const HOUR = 3_600_000;
const MONTH = 30 * 24 * HOUR;

/** A class whose methods have these decorators, from the top down, and record their calls. */
function reports(methods, calls = []) {
  class Reports {
    readonly calls = calls;
  }
  for (const [key, decorators] of Object.entries(methods)) {
    const descriptor = {
      configurable: true,
      writable: true,
      async value() {
        this.calls.push({ key, atMs: Date.now() });
        await this.onCall?.();
        return key;
      },
    };
    for (const decorator of decorators.toReversed()) decorator(Reports.prototype, key, descriptor);
    Object.defineProperty(Reports.prototype, key, descriptor);
  }
  return Reports;
}

async function start(t, providers, more = []) {
  const imports = [
    ScheduleModule.forRoot(),
    HoldfastModule.forRoot({ engine: `memory:${t.name.replaceAll(/\W/g, "")}` }),
  ];
  const module = { module: class App extends Object {}, imports: [...imports, ...more], providers };
  const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  /** Calls the method as the scheduler's timer does. */
  const fire = async () => {
    for (const job of app.get(SchedulerRegistry).getCronJobs().values()) await job.fireOnTick();
  };
  return { app, fire, locks: app.get<LockManager>(LOCKS) };
}

const quiet = { onWarning() {} };
const manual = { disabled: true, waitForCompletion: true };

/** A decorator such as a tracer, which calls the method asynchronously and keeps its metadata. */
function traced(_target, _key, descriptor) {
  const method = descriptor.value;
  descriptor.value = async function (...parameters) {
    await new Promise(setImmediate);
    return await method.apply(this, parameters);
  };
  for (const key of Reflect.getOwnMetadataKeys(method)) {
    Reflect.defineMetadata(key, Reflect.getOwnMetadata(key, method), descriptor.value);
  }
}

test("one of three replicas runs each tick, in any order of the decorators", async (t) => {
  const calls = [];
  const cron = () => Cron("*/2 * * * * *");
  const methods = {
    above: [cron(), Lock("above")],
    below: [Lock("below", { ifAvailable: true, minHoldMs: 60_000 }), cron()],
    traced: [cron(), traced, Lock("traced")],
    stacked: [cron(), Lock("stacked"), Lock("above and stacked")],
  };
  const Reports = reports(methods, calls);
  await Promise.all([1, 2, 3].map(() => start(t, [Reports])));
  const ticksOf = (method) =>
    calls.flatMap(({ key, atMs }) => (key === method ? Math.floor((atMs + 200) / 2_000) : []));
  await eventually(30_000, "three runs", () => Object.keys(methods).every((method) => ticksOf(method).length >= 3));
  for (const method of Object.keys(methods)) assert.deepEqual(ticksOf(method), [...new Set(ticksOf(method))], method);
});

/** Starts replicas whose timers fire only when the test calls them. */
async function startWithIntervals(t, Reports, count) {
  const timers = t.mock.method(globalThis, "setInterval", () => undefined);
  const replicas = [];
  for (let index = 0; index < count; index++) replicas.push(await start(t, [Reports]));
  const callbacks = timers.mock.calls.map(({ arguments: [callback] }) => callback);
  timers.mock.restore();
  return { ...replicas[0], callbacks };
}

test("one of three replicas runs each interval, wherever in it their timers fire", async (t) => {
  let nowMs = Date.parse("2027-03-01T00:01:00Z");
  t.mock.method(systemClock, "wallMs", () => nowMs);
  const [calls, warnings] = [[], []];
  const options = { onWarning: ({ message }) => warnings.push(message) };
  const methods = {
    above: [Interval(HOUR), Lock("above", options)],
    below: [Lock("below", { ...options, ifAvailable: true }), Interval(HOUR)],
    traced: [Interval(HOUR + 0.5), traced, Lock("traced", options)],
  };
  const { callbacks, locks } = await startWithIntervals(t, reports(methods, calls), 3);
  for (let hour = 1; hour <= 2; hour++) {
    for (let replica = 0; replica < 3; replica++) {
      for (const callback of callbacks.slice(3 * replica, 3 * replica + 3)) await callback();
      nowMs += HOUR / 3;
    }
    assert.equal(calls.length, 3 * hour);
  }
  assert.deepEqual([warnings, (await describeJob(locks, "traced")).schedule.period], [[], "1h"]);
});

test("an interval stays on every replica with a shared lock or a second method, and a direct call always runs", async (t) => {
  const calls = [];
  const Reports = reports(
    {
      shared: [Interval(MONTH), Lock("shared", { mode: "shared" })],
      outer: [Interval(MONTH)],
      inner: [Lock("inner")],
      once: [Interval(MONTH), Lock("once")],
      polled: [Interval(1), Lock("polled", { oncePer: MONTH, ...quiet })],
    },
    calls,
  );
  Reports.prototype.onCall = function () {
    return calls.at(-1).key === "outer" ? this.inner() : undefined;
  };
  const { app, callbacks } = await startWithIntervals(t, Reports, 2);
  for (const callback of callbacks) await callback();
  await app.get(Reports).once();
  assert.equal(calls.map(({ key }) => key).join(" "), "shared outer inner once polled shared outer inner once");
});

test("a minimum hold that exceeds the interval still spaces the runs", async (t) => {
  let nowMs = Date.parse("2027-03-01T00:01:00Z");
  t.mock.method(systemClock, "wallMs", () => nowMs);
  const calls = [];
  const methods = {
    longer: [Interval(HOUR), Lock("longer", { ifAvailable: true, minHoldMs: 3 * HOUR })],
    equal: [Interval(HOUR), Lock("equal", { ifAvailable: true, minHoldMs: HOUR })],
  };
  const { callbacks } = await startWithIntervals(t, reports(methods, calls), 2);
  for (let hour = 0; hour < 2; hour++, nowMs += HOUR) for (const callback of callbacks) await callback();
  assert.equal(calls.map(({ key }) => key).join(" "), "longer equal equal");
});

test("with ifAvailable, an interval that overlaps a run is skipped without a process warning", async (t) => {
  let nowMs = Date.parse("2027-03-01T00:01:00Z");
  t.mock.method(systemClock, "wallMs", () => nowMs);
  const emitted = t.mock.method(process, "emitWarning", () => {});
  const [calls, codes] = [[], []];
  const onWarning = ({ code }) => codes.push(code);
  const Reports = reports(
    {
      silent: [Interval(HOUR), Lock("silent", { ifAvailable: true })],
      watched: [Interval(HOUR), Lock("watched", { ifAvailable: true, onWarning })],
    },
    calls,
  );
  const { callbacks } = await startWithIntervals(t, Reports, 2);
  const [started, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  Reports.prototype.onCall = () => {
    if (calls.length === 2) started.resolve();
    return finished.promise;
  };
  const runs = callbacks.slice(0, 2).map((callback) => callback());
  await started.promise;
  nowMs += HOUR;
  for (const callback of callbacks.slice(2)) await callback();
  finished.resolve();
  await Promise.all(runs);
  assert.deepEqual([calls.length, emitted.mock.callCount(), codes], [2, 0, ["HOLDFAST_JOB_SKIPPED"]]);
});

test("an interval that cannot be a job stops the start", async (t) => {
  for (const [methods, message] of [
    [{ poll: [Interval(50), Lock("poll")] }, /Reports\.poll: .*between 100ms and 31d.*every replica/],
    [{ poll: [Interval(HOUR), Lock("poll", { steal: true })] }, /@Interval .* cannot be shared or stolen/],
    [{ one: [Interval(HOUR), Lock("poll")], other: [Interval(HOUR), Lock("poll")] }, /both have/],
  ]) {
    await assert.rejects(start(t, [reports(methods)]), { code: "CONFIG", message });
  }
});

test("the lock takes the time zone or the offset, also in a subclass", async (t) => {
  const Reports = reports({
    zone: [Cron(YEARLY, { ...manual, timeZone: "Asia/Tokyo" }), Lock("zone", quiet)],
    east: [Cron(YEARLY, { ...manual, utcOffset: 330 }), Lock("east", quiet)],
    west: [Cron(YEARLY, { ...manual, utcOffset: -300 }), Lock("west", quiet)],
    date: [Cron(new Date("2099-01-01T00:00Z"), manual), Lock("date")],
  });
  const { app, fire, locks } = await start(t, [{ provide: "reports", useClass: class Derived extends Reports {} }]);
  await fire();
  await fire();
  assert.equal(app.get("reports").calls.length, 4);
  const periods = ["zone", "east", "west", "date"].map(async (name) => (await describeJob(locks, name)).lastRun.period);
  assert.deepEqual(
    (await Promise.all(periods)).map((period) => period.slice(4)),
    ["-01-01T00:00:00+09:00", "-01-01T00:00:00+05:30", "-01-01T00:00:00-05:00", "-01-01T00:00:00.000Z"],
  );
});

for (const options of [quiet, { ...quiet, cron: "@yearly", retryFailed: true }]) {
  test(`a direct call takes the plain lock and no tick, with ${Object.keys(options).join()}`, async (t) => {
    const Reports = reports({ send: [Cron(YEARLY, manual), Lock("report", options)] });
    const { app, fire, locks } = await start(t, [Reports]);
    const instance = app.get(Reports);
    assert.deepEqual([await instance.send(), await instance.send()], ["send", "send"]);
    assert.equal(await describeJob(locks, "report"), null);

    // The tick waits for the holder. A call that its run leaves behind is a direct one.
    const held = await locks.acquire("report");
    let followUp;
    instance.onCall = () => void (followUp ??= new Promise(setImmediate).then(() => instance.send()));
    const tick = fire();
    await eventually(
      30_000,
      "the tick to wait",
      async () => (await locks.query({ name: "report" })).pending.length === 1,
    );
    await held.release();
    await tick;
    assert.equal(await followUp, "send");
    await fire();
    assert.equal(instance.calls.length, 4);
  });
}

test("a schedule that differs from that of @Cron is refused, and another spelling is not", async (t) => {
  const berlin = { timeZone: "Europe/Berlin" };
  const create = (cron, cronOptions, options) =>
    start(t, [reports({ send: [Lock("report", options), Cron(cron, cronOptions)] })]);
  for (const [cron, cronOptions, options, message = /differs from that of @Cron/] of [
    ["0 3 * * *", berlin, { cron: "0 4 * * *" }],
    ["0 3 * * *", berlin, { cron: "0 3 * * *", timeZone: "Africa/Lagos" }],
    ["0 3 * * *", berlin, { timeZone: "UTC" }],
    ["0 3 * * *", { utcOffset: 60 }, { cron: "0 3 * * *", ...berlin }],
    ["0 3 * * *", {}, { timeZone: "Pacific/Chatham" }],
    ["* * * * *", berlin, { cron: "* 0-22 * * *" }],
    ["0 * * * *", berlin, { oncePer: "1d" }],
    ["0 3 * * *", berlin, { mode: "shared" }, /cannot be shared/],
    ["0 3 */2 * 1", berlin, {}, /the same to all schedulers/],
    ["0 3 * * *", { timeZone: "EST" }, {}, /America\/New_York/],
  ]) {
    await assert.rejects(create(cron, cronOptions, options), { code: "CONFIG", message });
  }
  await create(CronExpression.EVERY_DAY_AT_3AM, berlin, { cron: "0 3 * * *", ...berlin });
  await create("0 3 * * *", berlin, { cron: "0 0 3 * * *" });
  await create("0 3 * * *", { utcOffset: 330 }, { cron: "0 3 * * *", timeZone: "Asia/Kolkata" });
});

test("with @Cron, the options of ticks and of direct calls are accepted, and others stop the start", async (t) => {
  const create = (options) => start(t, [reports({ send: [Cron(YEARLY, manual), Lock("report", options)] })]);
  await create({ ...quiet, retryFailed: true, maxDelayMs: 1_000, ifAvailable: true, minHoldMs: 1, ttlMs: 5_000 });
  await assert.rejects(create({ ttl: 5_000 }), { code: "CONFIG", message: /Reports\.send: there is no option "ttl"/ });
});

test("a subclass can override a method with @Cron whose lock has an option of ticks", async (t) => {
  class Unscheduled extends reports({ send: [Cron(YEARLY), Lock("report", { retryFailed: true })] }) {
    async send() {
      return `overridden ${await super.send()}`;
    }
  }
  const { app } = await start(t, [Unscheduled]);
  assert.equal(await app.get(Unscheduled).send(), "overridden send");
});

test("an override without @Cron keeps the schedule of the lock that it calls", async (t) => {
  class Unscheduled extends reports({ send: [Cron(YEARLY), Lock("report", { cron: YEARLY })] }) {
    async send() {
      return await super.send();
    }
  }
  const { app } = await start(t, [Unscheduled]);
  assert.equal(await app.get(Unscheduled).send(), "send");
  assert.equal(await app.get(Unscheduled).send(), undefined);
});

test("two scheduled methods with one lock name are refused", async (t) => {
  const scheduled = (name = "report") => [Cron(YEARLY), Lock(name)];
  const Reports = reports({ send: scheduled(), manual: [Lock("report")] });
  for (const providers of [
    [reports({ daily: scheduled(), weekly: scheduled() })],
    [Reports, reports({ other: [Lock("report", { cron: "@daily" })] })],
    [Reports, reports({ derived: scheduled(() => "report") })],
    [class One extends Reports {}, class Other extends Reports {}],
    [Reports, { provide: "made", useFactory: () => new Reports() }],
  ]) {
    await assert.rejects(start(t, providers), { code: "CONFIG", message: /methods \w+\.\w+ and \w+\.\w+ both have/ });
  }
  const again = { module: class Again extends Object {}, providers: [Reports] };
  await start(t, [Reports, { provide: "alias", useExisting: Reports }], [again]);
});

test("a tick outlasts an outage, whatever limits the manager and the direct calls have", async (t) => {
  const server = await startRedis();
  const Reports = reports({
    plain: [Cron(YEARLY, manual), Lock("plain", quiet)],
    ifAvailable: [Cron(YEARLY, manual), Lock("ifAvailable", { ...quiet, ifAvailable: true })],
  });
  const holdfast = HoldfastModule.forRoot({ engine: `${server.url}?recoveryMs=0`, defaults: { storeWaitMs: 100 } });
  const imports = [ScheduleModule.forRoot(), holdfast];
  const module = { module: class App extends Object {}, imports, providers: [Reports] };
  const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  t.after(() => server.stop());
  await server.kill();
  const ticks = [...app.get(SchedulerRegistry).getCronJobs().values()].map((job) => job.fireOnTick());
  await sleep(1_000);
  await server.restart();
  await Promise.all(ticks);
  assert.equal(app.get(Reports).calls.length, 2);
});
