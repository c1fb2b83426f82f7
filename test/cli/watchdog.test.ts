/** The shell watchdog on a host that starts its programs late. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import os, { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { within } from "../../engine-kit/expect.ts";
import { ShellWatchdog } from "../../src/cli/run/posix/watchdog.ts";

const skip = process.platform === "win32" && "Windows has another watchdog";

const { PATH } = process.env;

/** Lets a lease expire while `script` replaces the watchdog's `program`. Returns the arguments of its calls. */
async function expireWith(t, program: string, script: string, { leaseMs, killAfterMs }): Promise<string[]> {
  const command = spawn("sh", ["-c", "trap '' TERM; echo ready; exec sleep 60"], { detached: true, env: { PATH } });
  t.after(() => command.kill("SIGKILL"));
  await once(command.stdout, "data");
  const directory = mkdtempSync(join(tmpdir(), "holdfast-watchdog-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const calls = join(directory, "calls");
  writeFileSync(calls, "");
  writeFileSync(join(directory, program), `#!/bin/sh\necho "$1" >>'${calls}'\nPATH='${PATH}'\n${script}\n`, {
    mode: 0o755,
  });
  process.env.PATH = `${directory}:${PATH}`;
  const watchdog = await ShellWatchdog.start({ pid: command.pid, foreground: false, killAfterMs, slackMs: 0 });
  t.after(() => watchdog.dismiss());
  const startMs = performance.now();
  watchdog.setRemainingLease(leaseMs);
  assert.deepEqual(await within(20_000, "the end of the command", once(command, "exit")), [null, "SIGKILL"]);
  assert(performance.now() - startMs >= leaseMs - 1, "the command was killed early");
  return readFileSync(calls, "utf8").split("\n").slice(0, -1);
}

test("SIGKILL does not wait for the search for the command's other process groups", { skip }, async (t) => {
  await expireWith(t, "awk", "exec sleep 60", { leaseMs: 300, killAfterMs: 100 });
});

const needsClock = { skip: process.platform !== "linux" && "only Linux has a clock that a shell can read" };

test(
  "the countdown leaves time for a late sleep, and does not sleep again once it is overdue",
  needsClock,
  async (t) => {
    const naps = await expireWith(t, "sleep", "exec sleep 1.1", { leaseMs: 1_000, killAfterMs: 400 });
    assert(naps.length <= 1 && naps.every((seconds) => Number(seconds) <= 0.45), `it slept for ${naps.join(", ")} s`);
  },
);

test("the countdown does not depend on os.uptime, which Bun and Deno round", needsClock, async (t) => {
  const uptime = t.mock.method(os, "uptime", () => 0);
  syncBuiltinESMExports();
  t.after(() => {
    uptime.mock.restore();
    syncBuiltinESMExports();
  });
  await expireWith(t, "sleep", 'exec sleep "$1"', { leaseMs: 500, killAfterMs: 100 });
});
