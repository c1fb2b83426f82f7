/** A guarded process group, the command of `holdfast run`, keeps the locks of its killed supervisor held. */
import assert from "node:assert/strict";
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { requireFacility } from "../../../servers/facilities.ts";
import { eventually } from "../../../engine-kit/expect.ts";
import { describeGroup, isGroupRunning, pidSpace } from "../../../src/platform/process-group.ts";
import { ConfigError } from "../../../src/index.ts";
import { LockFile, tokenOf } from "./stores.ts";
import { monotonicMs, startProcess, temporaryFolder } from "./workers.ts";

requireFacility("linux");

/** Starts `line` as the leader of a new process group, which is killed after the test. */
function startGroup(t: TestContext, line: string): ChildProcess & { readonly stdout: Readable } {
  const child = spawn("sh", ["-c", line], { detached: true, stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => killGroup(child.pid));
  return child;
}

function killGroup(pid: number | undefined): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, "SIGKILL");
  } catch {
    // Already exited.
  }
}

test("a killed supervisor's lock stays held until its command exits", async (t) => {
  const path = join(temporaryFolder(t), "locks.db");
  const command = startGroup(t, "sleep 600 & echo started; wait");
  await once(command.stdout, "data");
  const [supervisor, waiter] = [startProcess(t), startProcess(t)];
  await supervisor.connect(path, command.pid);
  await waiter.connect(path);
  await supervisor.acquire("x", { ttlMs: 1_000 });
  await supervisor.kill();
  const granted = waiter.acquire("x");
  assert.equal(await waiter.tryAcquire("x"), null);
  // Long after the lease.
  const early = await Promise.race([granted.then(() => true), sleep(2_000).then(() => false)]);
  assert.equal(early, false);
  // The group outlives its leader.
  process.kill(command.pid ?? 0, "SIGKILL");
  await once(command, "exit");
  assert.equal(await Promise.race([granted.then(() => true), sleep(300).then(() => false)]), false);
  killGroup(command.pid);
  await granted;
});

test("the lock is granted immediately if the supervisor and its command are both killed", async (t) => {
  const path = join(temporaryFolder(t), "locks.db");
  const command = startGroup(t, "sleep 600");
  const [supervisor, waiter] = [startProcess(t), startProcess(t)];
  await supervisor.connect(path, command.pid);
  await waiter.connect(path);
  await supervisor.acquire("x", { ttlMs: 600_000 });
  const granted = waiter.acquire("x");
  await waiter.queued();
  killGroup(command.pid);
  supervisor.signal("SIGKILL");
  await granted;
});

test("a supervisor's release frees the lock even if its command still runs", async (t) => {
  const path = join(temporaryFolder(t), "locks.db");
  const command = startGroup(t, "sleep 600");
  const [supervisor, waiter] = [startProcess(t), startProcess(t)];
  await supervisor.connect(path, command.pid);
  await waiter.connect(path);
  await supervisor.acquire("x");
  const granted = waiter.acquire("x");
  await supervisor.release("x");
  await granted;
});

test("a group of only zombies counts as exited", async (t) => {
  // `setsid` creates a group of one, which is never reaped because its parent has become `sleep`.
  const parent = startGroup(t, "setsid sh -c 'echo $$; exec sleep 600' & exec sleep 600");
  const [output] = (await once(parent.stdout, "data")) as [Buffer];
  const pid = Number(output.toString());
  await eventually(30_000, "the exec", () => readFileSync(`/proc/${parent.pid}/comm`, "utf8") === "sleep\n");
  const group = describeGroup(pid);
  assert.equal(isGroupRunning(group), true);
  killGroup(pid);
  await eventually(30_000, "the end of the group", () => !isGroupRunning(group));
  assert.doesNotThrow(() => process.kill(-pid, 0), "the zombie has been reaped, this proves nothing");
  assert.equal(isGroupRunning(group), false);
});

test("a reused process id counts as another group", (t) => {
  const command = startGroup(t, "sleep 600");
  const group = describeGroup(command.pid ?? 0);
  assert.equal(isGroupRunning(group), true);
  assert.equal(isGroupRunning({ ...group, startedAt: "1" }), false);
});

test("a stopped command still counts", async (t) => {
  const command = startGroup(t, "sleep 600");
  const group = describeGroup(command.pid ?? 0);
  process.kill(-group.pid, "SIGSTOP");
  await sleep(50);
  assert.equal(isGroupRunning(group), true);
});

test("guardedPid must be a process group", () => {
  for (const pid of [0, 1, -5, 1.5, Number.NaN, 2 ** 30])
    assert.throws(() => describeGroup(pid), ConfigError, String(pid));
});

test("from another PID namespace, only the lease applies", async (t) => {
  const file = new LockFile(t);
  const command = startGroup(t, "sleep 600");
  const group = describeGroup(command.pid ?? 0);
  assert.equal(group.pidSpace, pidSpace());
  const holder = await file.open({ guarded: { ...group, pidSpace: "pid:[1]" } });
  const other = await file.open();
  tokenOf(await holder.store.request(file.ask({ ttlMs: 5_000 })));
  assert.equal((await other.store.request(file.ask({ wait: false }))).state, "busy");
  await file.clock.advance(5_002);
  tokenOf(await other.store.request(file.ask({ wait: false })));
});

test("in the same PID namespace, an expired lease does not release the lock of a running command", async (t) => {
  const file = new LockFile(t);
  const command = startGroup(t, "sleep 600");
  const holder = await file.open({ guarded: describeGroup(command.pid ?? 0) });
  const other = await file.open();
  const held = file.ask({ ttlMs: 5_000 });
  tokenOf(await holder.store.request(held));
  await file.clock.advance(60_000);
  assert.equal((await other.store.request(file.ask({ wait: false }))).state, "busy");
  killGroup(command.pid);
  await once(command, "exit");
  // The shell has exited, but its children may take slightly longer.
  const untilMs = monotonicMs() + 30_000;
  let answer = await other.store.request(file.ask({ wait: false }));
  while (answer.state === "busy" && monotonicMs() < untilMs) {
    await sleep(10);
    answer = await other.store.request(file.ask({ wait: false }));
  }
  tokenOf(answer);
});
