/** The suite tells a slow server from a slow lock: a starved server does not fail a run, and hides no bug. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { killAtExit, temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { requireProgram } from "../../servers/programs.ts";
import { SEED } from "../seed.ts";
import { buildCheckout } from "./suite/build.ts";
import type { StartDeployment } from "./suite/deployment.ts";
import { redisDeployment } from "./suite/deployments/redis.ts";
import { RELEASE_VARIABLE } from "./suite/product.ts";
import { details, table } from "./suite/report.ts";
import { type RunResult, sum, verdictOf } from "./suite/result.ts";
import { runFaults, type RunOptions } from "./suite/run.ts";

const UTIL_LINUX = { debian: ["util-linux"] };
/** Keeps a CPU busy for 4 s of every 12. */
const CPU_HOG = "setInterval(() => { for (const end = Date.now() + 4_000; Date.now() < end; ); }, 12_000)";
/** Beside one busy process, a server of the idle class still gets enough time to answer within the bounds. */
const HOGS = 4;

/** Without procedures, every check applies throughout. */
const healthy: StartDeployment = async (random, scenario) => ({
  ...(await redisDeployment(random, scenario)),
  procedures: [],
});

/** The primary runs only when its CPU is otherwise idle. The history records no fault. */
function starved(start: StartDeployment): StartDeployment {
  return async (random, scenario) => {
    const [taskset, chrt] = [await requireProgram("taskset", UTIL_LINUX), await requireProgram("chrt", UTIL_LINUX)];
    const [, cpu] = /^Cpus_allowed_list:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"));
    const deployment = await start(random, scenario);
    const pid = String(deployment.servers()[0].pids[0]);
    assert.equal(spawnSync(taskset, ["--cpu-list", "--pid", cpu, pid]).status, 0);
    assert.equal(spawnSync(chrt, ["--idle", "--pid", "0", pid]).status, 0);
    const hogs = Array.from({ length: HOGS }, () =>
      spawn(taskset, ["--cpu-list", cpu, process.execPath, "-e", CPU_HOG]),
    );
    for (const hog of hogs) hog.once("exit", killAtExit(hog));
    const stop = (): Promise<void> => {
      for (const hog of hogs) hog.kill("SIGKILL");
      return deployment.stop();
    };
    return { ...deployment, stop };
  };
}

/** No published message reaches a client, so a waiter learns of its grant only at its next keep-alive. */
const losingWakeUps: StartDeployment = async (random, scenario) => {
  const deployment = await healthy(random, scenario);
  const url = new URL(deployment.spec.options.url);
  const proxy = await startFaultProxy(Number(url.port));
  proxy.set({ lose: (bytes) => bytes.includes("\r\nmessage\r\n") });
  url.port = String(proxy.port);
  const stop = (): Promise<void> => proxy.close().then(() => deployment.stop());
  return { ...deployment, spec: { kind: "redis", options: { url: url.href } }, stop };
};

async function run(context: TestContext, options: Partial<RunOptions>): Promise<RunResult> {
  const result = await runFaults({
    engine: "redis",
    scenario: "maintenance",
    load: "calibrated",
    seed: SEED,
    minutes: 0.5,
    ...options,
  });
  context.diagnostic(`${table([result])}\n${details({ ...result, pictures: [] })}`);
  return result;
}

void test("a starved server is inconclusive, and would fail without the probe", async (context) => {
  const result = await run(context, { start: starved(healthy) });
  assert.equal(verdictOf(result), "inconclusive", details(result));
  assert.ok(sum(result.explainedByProbe) > 0, "the server was not slow enough to exceed a time bound");
});

void test("lost wake-ups fail on a server that is starved in the same way", async (context) => {
  const result = await run(context, { start: starved(losingWakeUps) });
  assert.equal(verdictOf(result), "failed");
  assert.ok("prompt-grant" in result.violations);
});

const SPINNING = `
import * as holdfast from "./original.js";
export * from "./original.js";
export async function connect(...parameters) {
  const locks = await holdfast.connect(...parameters);
  const acquire = locks.acquire.bind(locks);
  locks.acquire = async (name, options) => {
    let isWaiting = true;
    const acquired = acquire(name, options);
    void Promise.allSettled([acquired]).then(() => (isWaiting = false));
    while (isWaiting) await locks.query({ name }).catch(() => (isWaiting = false));
    return await acquired;
  };
  return locks;
}`;

void test("a client that polls without a pause exceeds the bound on requests", async (context) => {
  const [build, directory] = [join(await buildCheckout(), "dist"), await temporaryDirectory("faults")];
  const dist = join(directory.path, "dist");
  mkdirSync(dist);
  for (const file of readdirSync(build))
    symlinkSync(join(build, file), join(dist, file === "index.js" ? "original.js" : file));
  writeFileSync(join(dist, "index.js"), SPINNING);
  process.env[RELEASE_VARIABLE] = directory.path;
  context.after(async () => {
    delete process.env[RELEASE_VARIABLE];
    await directory.remove();
  });
  const result = await run(context, { start: healthy, workloads: ["turns"], minutes: 0.1 });
  assert.match(JSON.stringify(result.complaints), /"traffic","text":"[^"]*requests per grant/);
});
