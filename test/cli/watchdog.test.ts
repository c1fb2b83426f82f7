/** The shell watchdog on a host where listing the processes is slow. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { within } from "../../engine-kit/expect.ts";
import { ShellWatchdog } from "../../src/cli/run/posix/watchdog.ts";

const skip = process.platform === "win32" && "Windows has another watchdog";

test("SIGKILL does not wait for the search for the command's other process groups", { skip }, async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "holdfast-watchdog-"));
  t.after(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "awk"), "#!/bin/sh\nexec sleep 60\n", { mode: 0o755 });
  process.env.PATH = `${directory}:${process.env.PATH}`;
  const command = spawn("sh", ["-c", "trap '' TERM; echo ready; exec sleep 60"], { detached: true });
  t.after(() => command.kill("SIGKILL"));
  await once(command.stdout, "data");
  const watchdog = await ShellWatchdog.start({ pid: command.pid, foreground: false, killAfterMs: 100, slackMs: 0 });
  t.after(() => watchdog.dismiss());
  watchdog.setRemainingLease(300);
  assert.deepEqual(await within(20_000, "the end of the command", once(command, "exit")), [null, "SIGKILL"]);
});
