/** Jobs that fail, as an operator and a retrying scheduler see them through the CLI, on Redis with default settings. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { startRedis } from "../../servers/redis.ts";
import { dailyTickIn } from "../jobs/daily-tick.ts";
import { folder, holdfast, pause, start, until } from "./command-line.ts";

requireFacility("posix");

const server = await startRedis({ durable: true });
after(() => server.stop());

const cli = (words, url = server.url) => holdfast(words, { env: { HOLDFAST_URL: url } });

/** "EXITCODE STDOUT STDERR" */
async function call(...words) {
  const { code, stdout, stderr } = await cli(words).finished;
  return `${code} ${stdout}${stderr}`.trim();
}

test("an operator finds the error, pauses, fixes, triggers and resumes a job of three replicas", async (t) => {
  const fix = join((await folder("incident")).path, "fixed");
  const program = join(import.meta.dirname, "job-replica.ts");
  const replicas = [1, 2, 3].map(() => start(process.execPath, [program, server.url, "*/2 * * * * *", fix]));
  const count = (word) => replicas.flatMap(({ stdout }) => stdout.split("\n")).filter((line) => line === word).length;
  const operate = async (...words) => {
    const result = await call(...words);
    t.diagnostic(`$ holdfast ${words.join(" ")}\n${result}`);
    return result;
  };

  await until(() => count("failed") >= 3, "three failures");
  assert.match(await operate("jobs", "--check"), /^1 NAME.*\ninvoices +failed /);
  assert.match(await operate("show", "invoices"), / failed .*: TaxServiceError: https:\/\/\*\*\*@tax.invalid rejected/);

  assert.match(await operate("pause", "invoices"), /^0 paused invoices/);
  await until(async () => /is free/.test(await call("show", "invoices")), "the end of a run in progress");
  const failures = count("failed");
  // Long enough for a job that is not paused to be overdue.
  await pause(8_000);
  assert.match(await operate("jobs", "--check"), /^0 NAME.*\ninvoices +paused /);

  writeFileSync(fix, "");
  assert.match(await operate("trigger", "invoices"), /^0 triggered invoices as trigger-/);
  await until(() => count("ok") > 0, "the triggered run", 10_000);
  // Every replica has polled by then.
  await pause(6_000);
  assert.deepEqual([count("failed"), count("ok")], [failures, 1]);
  assert.match(await operate("show", "invoices"), /^last run: trigger-\S+ succeeded/m);

  assert.match(await operate("resume", "invoices"), /^0 resumed invoices/);
  await until(() => count("ok") > 2, "two more ticks", 10_000);
  assert.match(await operate("jobs", "--check"), /^0 NAME.*\ninvoices +(ok|running) /);
  assert.deepEqual(
    replicas.map(({ stderr }) => stderr),
    ["", "", ""],
  );
  for (const { child } of replicas) child.kill("SIGTERM");
  await Promise.all(replicas.map(({ finished }) => finished));
});

function daily(name) {
  return ["run", name, "--cron", dailyTickIn(-2_000).options.cron, "--time-zone", "UTC"];
}

test("an attempt exits with 0 beside a run that is alive, and with 1 once it has been killed", async () => {
  const run = [...daily("killed"), "--ttl", "6s", "-c", "echo $$; exec sleep 300"];
  const first = cli(run);
  await first.commandPid();
  assert.equal(await call(...run), "0");
  first.child.kill("SIGKILL");
  for (const result of await Promise.all([call(...run), call(...run, "--wait", "100ms")])) {
    assert.match(result, /^1 holdfast: killed: period \S+ was started, but recorded no success/);
  }
});

test("a job outlasts an outage, unless the command has a limit of its own", async () => {
  const run = [...daily("outage"), "-c", "echo ran"];
  const url = `${server.url}?recoveryMs=0`;
  await server.kill();
  const patient = cli(run, url);
  for (const limit of [["--store-wait", "0"], ["--wait", "1s"], ["--no-wait"]]) {
    assert.equal((await cli([...run, ...limit], url).finished).code, 69);
  }
  await patient.shows(/retrying for 5 min/, "stderr");
  await server.restart();
  const { code, stdout } = await patient.finished;
  assert.deepEqual([code, stdout], [0, "ran\n"]);
});
