/** Which test files run at once, on a machine that always reports idle time. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { mock, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { quotaTimes } from "../../scripts/test-runner/machine-load.ts";
import { schedule } from "../../scripts/test-runner/schedule.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";

let idle = 0;
mock.method(os, "cpus", () => [{ times: { idle: idle++, user: 0, sys: 0, nice: 0, irq: 0 } }]);
syncBuiltinESMExports();

const file = (path, kind = {}) => ({ path, isLong: false, isUntimed: false, ...kind });

test("untimed files run one at a time in the background, and the rest of them last", async () => {
  const files = [...["a", "b", "c"].map((path) => file(path, { isUntimed: true })), file("server")];
  for (const [jobs, expected] of [
    [undefined, ["c in the background", "server", "a", "b"]],
    [1, ["server", "a", "b", "c"]],
  ]) {
    const started = [];
    const last = Promise.withResolvers();
    const run = async (path, isBackground) => {
      if (started.push(isBackground ? `${path} in the background` : path) === files.length) last.resolve();
      if (isBackground) await last.promise;
    };
    await schedule(files, run, jobs);
    assert.deepEqual(started, expected);
  }
});

test("a file that runs alone starts when the others have ended", async () => {
  const events = [];
  await schedule([file("alone", { runsAlone: true }), file("other")], async (path) => {
    events.push(`${path} starts`);
    await setTimeout(10);
    events.push(`${path} ends`);
  });
  assert.deepEqual(events, ["other starts", "other ends", "alone starts", "alone ends"]);
});

const limit = os.availableParallelism() + 1;
const skip = limit >= 8 && "with this many CPUs, the general limit is the lower one";

test("idle time does not start more long files than the CPUs can serve later", { skip }, async () => {
  const files = Array.from({ length: limit + 1 }, (_, n) => file(String(n), { isLong: true }));
  const [full, mayEnd] = [Promise.withResolvers(), Promise.withResolvers()];
  let started = 0;
  const done = schedule(files, () => {
    if (++started === limit) full.resolve();
    return mayEnd.promise;
  });
  await full.promise;
  await setTimeout(1_000);
  assert.equal(started, limit);
  mayEnd.resolve();
  await done;
  assert.equal(started, files.length);
});

test("the idle time of a container is what remains of its quota", async (t) => {
  const { path } = await temporaryDirectory("cgroup");
  writeFileSync(`${path}/cpu.max`, "150000 100000\n");
  writeFileSync(`${path}/cpu.stat`, "usage_usec 1400000\nuser_usec 1\n");
  t.mock.method(performance, "now", () => 1_000);
  assert.deepEqual(quotaTimes(path), { idleMs: 100, totalMs: 1_500 });
});
