/** `holdfast jobs --format prometheus` and the shipped alerts, under promtool. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { requireProgram } from "../../servers/programs.ts";
import { connect } from "../../src/index.ts";
import { folder, holdfast } from "./command-line.ts";

const RULES = join(import.meta.dirname, "../../docs/guide/job-alerts.yml");
const ODD_NAME = 'a"} 1\n\\b';

test("each state of a store fires its alert", async () => {
  const promtool = await requireProgram("promtool", { debian: ["prometheus"], brew: "prometheus" });
  const { path } = await folder("metrics");
  const url = `sqlite:${join(path, "locks.db")}`;
  const locks = await connect(url);
  await locks.oncePer("ok", "1d", () => {});
  await assert.rejects(locks.oncePer(ODD_NAME, "1d", () => assert.fail()));
  await locks.oncePer("late", { period: "1m", at: Date.now() - 600_000 }, () => {});
  await locks.close();

  const list = async (prefix) => {
    const { code, stdout, stderr } = await holdfast(["jobs", prefix, "--format", "prometheus", "--url", url]).finished;
    assert.deepEqual([code, stderr], [0, ""]);
    const check = spawnSync(promtool, ["check", "metrics"], { input: stdout, encoding: "utf8" });
    assert.equal(check.status, 0, check.stdout + check.stderr);
    return stdout;
  };
  // The test's clock starts at zero, and the file is rewritten every minute unless it is stale.
  const scenario = (text, alerts, isStale = false) => ({
    interval: "1m",
    input_series: [...text.matchAll(/^(holdfast.*) (\S+)$/gm)].map(([, series, value]) => ({
      series,
      values: series === "holdfast_jobs_timestamp_seconds" ? `0+${isStale ? 0 : 60}x20` : `${value}+0x20`,
    })),
    promql_expr_test: [
      {
        expr: 'group by (alertname, name) (ALERTS{alertstate="firing"})',
        eval_time: "15m",
        exp_samples: alerts.map((labels) => ({ labels: `{${labels}}`, value: 1 })),
      },
    ],
  });
  const [all, healthy, none] = await Promise.all(["", "ok", "none"].map(list));
  assert.ok(Math.abs(Number(/^holdfast_jobs_timestamp_seconds (.*)/m.exec(all)[1]) - Date.now() / 1_000) < 600);
  const tests = [
    scenario(all, [
      `alertname="ScheduledJobFailed",name=${JSON.stringify(ODD_NAME)}`,
      'alertname="ScheduledJobOverdue",name="late"',
    ]),
    scenario(healthy, []),
    scenario(healthy, ['alertname="ScheduledJobsStale"'], true),
    scenario(none, ['alertname="ScheduledJobsMissing"']),
    scenario("", ['alertname="ScheduledJobsMissing"']),
  ];
  writeFileSync(join(path, "test.json"), JSON.stringify({ rule_files: [RULES], tests }));
  const { status, stdout, stderr } = spawnSync(promtool, ["test", "rules", join(path, "test.json")], {
    encoding: "utf8",
  });
  assert.equal(status, 0, stdout + stderr);
});

test("an unknown format is refused", async () => {
  const { code, stderr } = await holdfast(["jobs", "--format", "xml"]).finished;
  assert.deepEqual([code, stderr], [64, 'holdfast: --format must be table, json or prometheus; received "xml"\n']);
});
