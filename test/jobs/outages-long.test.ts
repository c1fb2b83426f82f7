/** Every way to start a job, on every server, with the server down at the tick. */
import "reflect-metadata";
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { NestFactory } from "@nestjs/core";
import { eventually } from "../../engine-kit/expect.ts";
import { connect, describeJob, scheduleJob } from "../../src/index.ts";
import { HoldfastModule, Lock, LOCKS } from "../../src/integrations/nest/index.ts";
import { holdfast } from "../cli/command-line.ts";
import { NETWORK_ENGINES, startStore } from "../support/stores.ts";

const WAIT_MS = 120_000;
/** Longer than the retries of any engine. */
const OUTAGE_MS = 9_000;

async function decorated(locks, name, options, work) {
  class Jobs {
    run() {
      return work();
    }
  }
  const descriptor = Object.getOwnPropertyDescriptor(Jobs.prototype, "run");
  Lock(name, options)(Jobs.prototype, "run", descriptor);
  Object.defineProperty(Jobs.prototype, "run", descriptor);
  const module = { module: HoldfastModule, providers: [Jobs, { provide: LOCKS, useValue: locks }] };
  await (await NestFactory.createApplicationContext(module, { logger: false })).get(Jobs).run();
}

for (const engine of NETWORK_ENGINES) {
  test(`${engine}: each job runs once after a restart across its tick`, async (t) => {
    const { url, servers, ...store } = await startStore(engine);
    const hosts = [await connect(url), await connect(url)];
    t.after(async () => {
      await Promise.all(hosts.map((locks) => locks.close()));
      await store.stop();
    });
    // Restarted Redlock nodes would not vote for a long time.
    await Promise.all(servers.map((server) => (engine === "redlock" ? server.freeze() : server.kill())));

    const tick = new Date(Date.now() + 2_000);
    const cron = `${tick.getUTCSeconds()} ${tick.getUTCMinutes()} ${tick.getUTCHours()} * * *`;
    const daily = { cron, timeZone: "UTC" };
    const runs: string[] = [];
    const work = (name) => () => runs.push(name);
    const run = (name) => {
      const flags = ["--url", url, "--cron", cron, "--time-zone", "UTC", "--store-wait", "2m"];
      return holdfast(["run", name, ...flags, "--", "echo", "ran"]).finished;
    };
    for (const locks of hosts) void scheduleJob(locks, "scheduled", daily, work("scheduled"));
    await sleep(2_000);
    const calls = hosts.flatMap((locks) => [
      locks.oncePer("waitMs", { ...daily, waitMs: WAIT_MS }, work("waitMs")),
      locks.oncePer("storeWaitMs", { ...daily, storeWaitMs: WAIT_MS }, work("storeWaitMs")),
      decorated(locks, "nest", { ...daily, storeWaitMs: WAIT_MS }, work("nest")),
      run("cli").then(({ stdout }) => stdout !== "" && runs.push("cli")),
    ]);
    const impatient = hosts[0].oncePer("impatient", { ...daily, storeWaitMs: 500 }, work("impatient"));
    await Promise.all([assert.rejects(impatient, /unavailable for 500 ms/), sleep(OUTAGE_MS)]);
    await Promise.all(servers.map((server) => (engine === "redlock" ? server.thaw() : server.restart())));

    await Promise.all(calls);
    const hasSucceeded = async () => (await describeJob(hosts[0], "scheduled"))?.lastRun?.outcome === "succeeded";
    await eventually(WAIT_MS, "the scheduled job has run", hasSucceeded);
    const { code, stdout } = await run("scheduled");
    assert.deepEqual([code, stdout], [0, ""], "the CLI shares the job");
    assert.deepEqual(runs.sort(), ["cli", "nest", "scheduled", "storeWaitMs", "waitMs"]);
  });
}
