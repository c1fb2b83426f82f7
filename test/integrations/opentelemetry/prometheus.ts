/** Scrapes the real SDK and evaluates the shipped rules and panel queries with promtool. One scrape stands for one minute. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PrometheusExporter, PrometheusSerializer } from "@opentelemetry/exporter-prometheus";
import { MeterProvider } from "@opentelemetry/sdk-metrics";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { requireProgram } from "../../../servers/programs.ts";
import { HoldAges } from "../../../src/integrations/opentelemetry/hold-ages.ts";
import { HoldfastInstrumentation } from "../../../src/integrations/opentelemetry/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const SHIPPED = join(import.meta.dirname, "../../../docs/guide/telemetry");
const { panels } = JSON.parse(readFileSync(join(SHIPPED, "dashboard.json"), "utf8"));

export function panelQuery(title, legend) {
  const { targets } = panels.find((panel) => panel.title === title);
  const { expr } = targets.find(({ legendFormat }) => legend === undefined || legendFormat === legend);
  return expr.replaceAll("$__rate_interval", "5m");
}

export async function startPrometheus(t, config = {}) {
  const promtool = await requireProgram("promtool", { debian: ["prometheus"], brew: "prometheus" });
  const file = join((await temporaryDirectory("rules")).path, "test.json");
  const reader = new PrometheusExporter({ preventServerStart: true });
  const instrumentation = new HoldfastInstrumentation(config);
  instrumentation.setMeterProvider(new MeterProvider({ readers: [reader] }));
  t.after(() => instrumentation.disable());
  const series = new Map();
  let minutes = 0;

  /** `checks` are pairs of a query and its expected samples at the last scrape, as `{ labels: value }`. */
  function assertResults(...checks) {
    const group = {
      interval: "1m",
      input_series: [...series].map(([name, values]) => ({
        series: `${name},instance="app"}`,
        values: Array.from(values, (value: string | undefined) => value ?? "_").join(" "),
      })),
      promql_expr_test: checks.map(([expr, samples]) => ({
        expr,
        eval_time: `${minutes - 1}m`,
        exp_samples: Object.entries(samples).map(([labels, value]) => ({ labels: `{${labels}}`, value })),
      })),
    };
    writeFileSync(file, JSON.stringify({ rule_files: [join(SHIPPED, "alerts.yml")], tests: [group] }));
    const { status, stdout, stderr } = spawnSync(promtool, ["test", "rules", file], { encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
  }

  const assertAlerts = (selector, names) =>
    assertResults([
      `group by (alertname) (${selector})`,
      Object.fromEntries(names.map((name) => [`alertname="${name}"`, 1])),
    ]);

  return {
    /** Runs `work` before each of `count` scrapes. */
    scrape: async (count, work: (minute: number) => Promise<unknown> = async () => {}) => {
      for (const last = minutes + count; minutes < last; minutes++) {
        await work(minutes);
        const text = new PrometheusSerializer().serialize((await reader.collect()).resourceMetrics);
        for (const [, name, value] of text.matchAll(/^(holdfast\S*\{.*)\} (\S+)$/gm)) {
          if (!series.has(name)) series.set(name, []);
          series.get(name)[minutes] = value;
        }
      }
    },
    /** From now on, holds age by a minute with each scrape. Their leases stay on the real clock. */
    ageHolds: () => {
      for (const method of ["add", "observe"]) {
        const original = HoldAges.prototype[method];
        t.mock.method(HoldAges.prototype, method, function (argument) {
          const { mock } = t.mock.method(systemClock, "monotonicMs", () => minutes * 60_000);
          const result = original.call(this, argument);
          mock.restore();
          return result;
        });
      }
    },
    assertResults,
    /** Exactly these alerts have fired so far. */
    assertFired: (...names) => assertAlerts('max_over_time(ALERTS{alertstate="firing"}[1d])', names),
    assertResolved: () => assertAlerts("ALERTS", []),
  };
}
