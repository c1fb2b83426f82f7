/** An incident and its repair, with replicas in their own processes and the CLI, on Redis with default settings. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { requireFacility } from "../../servers/facilities.ts";
import { startRedis } from "../../servers/redis.ts";
import { dailyTickIn } from "../jobs/daily-tick.ts";
import { releaseModule } from "../upgrade/release-module.ts";
import { holdfast, pause, start, until } from "./command-line.ts";

requireFacility("posix");

const MINUTE = 60_000;
const CURRENT = new URL("../../src/index.ts", import.meta.url).href;
const PREVIOUS = await releaseModule(PREVIOUS_RELEASE, { isBuilt: false });

test("downtime, a pause, a flush, a trigger, a resumption and a rollback leave one run per tick", async (t) => {
  const server = await startRedis();
  const replicas = [];
  t.after(async () => {
    await stop(replicas, "SIGKILL");
    await server.stop();
  });
  const tickMs = Math.ceil(Date.now() / 1_000) * 1_000 + 15_000;
  const cron = `${new Date(tickMs).getUTCSeconds()} * * * * *`;
  const lines = (prefix) => replicas.flatMap(({ stdout }) => stdout.split("\n")).filter((it) => it.startsWith(prefix));
  async function deploy(entry) {
    const program = [join(import.meta.dirname, "drill-replica.ts"), entry, server.url, cron];
    replicas.push(...[1, 2, 3].map(() => start(process.execPath, program)));
    await until(() => lines("started").length === replicas.length, "the replicas");
    return replicas.slice(-3);
  }
  async function stop(stopped, signal) {
    for (const { child } of stopped) child.kill(signal);
    await Promise.all(stopped.map(({ finished }) => finished));
  }
  async function cli(...words) {
    const { code, stdout, stderr } = await holdfast(words, { env: { HOLDFAST_URL: server.url } }).finished;
    return `${code} ${stdout}${stderr}`;
  }

  const first = await deploy(CURRENT);
  await until(async () => /billing +scheduled/.test(await cli("jobs")), "the registration");
  await stop(first, "SIGTERM");
  assert.ok(Date.now() < tickMs, "the setup has outlasted the tick");
  await pause(tickMs + 500 - Date.now());
  assert.match(await cli("pause", "billing"), /^0 paused/);

  const second = await deploy(CURRENT);
  await until(async () => /^missed: /m.test(await cli("show", "billing")), "the missed tick");
  await server.command("FLUSHALL");
  await until(async () => /billing +paused/.test(await cli("jobs")), "the restored pause");
  assert.deepEqual([lines("ran"), lines("MISSED_TICK").length], [[], 1]);

  assert.match(await cli("trigger", "billing"), /^0 triggered/);
  await until(async () => /^last run: trigger-\S+ succeeded/m.test(await cli("show", "billing")), "the triggered run");
  assert.match(await cli("resume", "billing"), /^0 resumed/);
  await deploy(PREVIOUS);
  await stop(second, "SIGTERM");
  assert.ok(Date.now() < tickMs + MINUTE, "the repair has outlasted the period");

  await pause(tickMs + MINUTE - Date.now());
  await until(async () => /^last run: 2\S+ succeeded/m.test(await cli("show", "billing")), "the next tick");
  assert.match(await cli("jobs", "--check"), /^0 NAME.*\nbilling +ok /);
  assert.deepEqual(lines("ran"), [`ran ${tickMs}`, `ran ${tickMs + MINUTE}`]);
  assert.deepEqual(lines("HOLDFAST_"), ["HOLDFAST_JOB_RESTORED"]);
});

test("a command that flushes the store runs on one host", async (t) => {
  const server = await startRedis({ open: true });
  t.after(() => server.stop());
  const schedule = ["--cron", dailyTickIn(-2_000).options.cron, "--time-zone", "UTC"];
  const words = ["run", "import", ...schedule, "--", "redis-cli", "-u", server.url, "flushall"];
  for (const expected of ["OK\n", ""]) {
    const { code, stdout, stderr } = await holdfast(words, { env: { HOLDFAST_URL: server.url } }).finished;
    assert.deepEqual([code, stdout], [0, expected], stderr);
  }
});
