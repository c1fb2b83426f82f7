/** COMMAND outlives neither Holdfast nor its lease. These tests use real processes and SQLite. */
import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { ProcessTree } from "../../src/platform/process-tree.ts";
import { connect, type LockManager } from "../../src/index.ts";
import type { TemporaryDirectory } from "../../servers/exit-cleanup.ts";
import {
  childrenOf,
  folder,
  groupSize,
  holdfast,
  lives,
  MAIN,
  pause,
  start,
  until,
  type Running,
} from "./command-line.ts";

requireFacility("linux");

const LOOP = "while :; do sleep 0.05; done";

let directory: TemporaryDirectory;
let url: string;
let locks: LockManager;

before(async () => {
  directory = await folder("guard");
  url = `sqlite:${join(directory.path, "locks.db")}`;
  locks = await connect(url);
});

after(async () => {
  await locks.close();
  await directory.remove();
});

function run(words: readonly string[]): Running {
  return holdfast(["run", ...words], { env: { HOLDFAST_URL: url } });
}

/** Two processes in COMMAND's group: a shell and its child. Both can be made to ignore SIGTERM. */
function two(ignoring: "" | "trap '' TERM; "): string {
  return `${ignoring}sleep 60 & echo $! $$; while :; do wait; sleep 0.05; done`;
}

async function renewed(name: string): Promise<void> {
  let lowest = Infinity;
  await until(async () => {
    const [holder] = (await locks.query({ name })).held;
    lowest = Math.min(lowest, holder?.remainingMs ?? Infinity);
    await pause(100);
    return holder?.remainingMs > lowest;
  }, `a renewal of ${name}`);
}

async function pids(running: Running): Promise<[number, number]> {
  const [, child, command] = await running.shows(/^(\d+) (\d+)$/m);
  return [Number(child), Number(command)];
}

test("incident 60: killing holdfast stops its command, and the next run acquires the lock before the lease expires", async () => {
  const first = run(["killed", "--ttl", "1h", "-c", two("")]);
  const [child, command] = await pids(first);
  const token = (await locks.query({ name: "killed" })).held[0]?.token ?? 0n;
  const next = locks.acquire("killed", { waitMs: 50_000 });
  await pause(200);
  first.child.kill("SIGKILL");
  const lock = await next;
  assert(!lives(command) && !lives(child), "the next one began beside the old command");
  assert(lock.token > token);
  await lock.release();
});

test("incident 60: a command that ignores SIGTERM is killed, and the next run waits until it has exited", async () => {
  const first = run(["stubborn", "-k", "700ms", "-c", two("trap '' TERM; ")]);
  const [child, command] = await pids(first);
  const next = locks.acquire("stubborn");
  first.child.kill("SIGKILL");
  const lock = await next;
  assert(!lives(command) && !lives(child), "the next one began beside the old command");
  await lock.release();
});

test("incident 60: if holdfast and its watchdog are killed, the next run waits for the command", async () => {
  const first = run(["both", "-c", "echo $$; exec sleep 90"]);
  const command = await first.commandPid();
  first.child.kill("SIGSTOP"); // otherwise it replaces the watchdog
  for (const { pid } of childrenOf(first.pid).filter(({ pid }) => pid !== command)) process.kill(-pid, "SIGKILL");
  first.child.kill("SIGKILL");
  await assert.rejects(locks.acquire("both", { waitMs: 1_000 }), { code: "LOCK_TIMEOUT" });
  process.kill(command, "SIGKILL");
  const lock = await locks.acquire("both");
  assert(!lives(command), "the next one began beside the old command");
  await lock.release();
});

test("incident 60: if holdfast is suspended past its lease, its command is stopped in time and the loss is reported", async () => {
  const first = run(["stopped", "--ttl", "10s", "-c", two("")]);
  const [child, command] = await pids(first);
  const next = locks.acquire("stopped");
  await pause(300);
  first.child.kill("SIGSTOP");
  const lock = await next;
  assert(!lives(command) && !lives(child), "the next one began beside the old command");
  first.child.kill("SIGCONT");
  const { code, stderr } = await first.finished;
  assert.equal(code, 70);
  assert.match(stderr, /^holdfast: lock "stopped" was lost: [^\n]*COMMAND was stopped\n$/);
  assert(lock.isHeld(), "the one that woke up took something away");
  await lock.release();
});

test("a command that was suspended together with holdfast cannot resume after the lease", async () => {
  const first = run(["both-stopped", "--ttl", "5s", "-k", "500ms", "-c", two("")]);
  const [child, command] = await pids(first);
  first.child.kill("SIGSTOP");
  process.kill(-command, "SIGSTOP");
  await until(() => !lives(command) && !lives(child), "the stopped group was killed");
  first.child.kill("SIGCONT");
  assert.equal((await first.finished).code, 70);
});

for (const [how, act] of [
  ["killed", (holder: Running) => holder.child.kill("SIGKILL")],
  ["stopped past its lease", (holder: Running) => holder.child.kill("SIGSTOP")],
] as const) {
  test(`--foreground: when holdfast is ${how}, COMMAND and its descendants are stopped`, async () => {
    const name = `foreground ${how}`;
    const first = run([name, "--foreground", "--ttl", "10s", "-c", two("")]);
    const [child, command] = await pids(first);
    act(first);
    const lock = await locks.acquire(name);
    assert(!lives(command), "the next one began beside the old command");
    await until(() => !lives(child), "its child is gone");
    await lock.release();
    first.child.kill("SIGKILL");
  });
}

test("--foreground: if holdfast is killed while it stops COMMAND, the watchdog stops the orphans", async () => {
  const line = `sh -c 'trap "" TERM; echo $$ $PPID; exec sleep 90' & wait`;
  const first = run(["orphans", "--foreground", "-k", "1s", "-c", line]);
  const [orphan, command] = await pids(first);
  first.child.kill("SIGTERM");
  await until(() => !lives(command), "COMMAND has exited");
  first.child.kill("SIGKILL");
  await until(() => !lives(orphan), "the orphan is gone", 20_000);
});

test("a lost lock stops the whole group: TERM, then KILL; exit code 70", async () => {
  const first = run(["lost", "-k", "500ms", "-c", two("trap '' TERM; ")]);
  const [child, command] = await pids(first);
  const [holder] = (await locks.query({ name: "lost" })).held;
  assert(await locks.evict("lost", holder?.token ?? 0n));
  const { code, stderr } = await first.finished;
  assert(!lives(command) && !lives(child));
  assert.equal(code, 70);
  assert.match(stderr, /^holdfast: lock "lost" was lost: .*evicted.*; COMMAND was stopped\n$/);
});

test("a lost lock: COMMAND may clean up after TERM, the exit code is still 70", async () => {
  const first = run(["lost gently", "-c", `trap 'echo cleaned up; exit 0' TERM; echo $$; ${LOOP}`]);
  await first.commandPid();
  const [holder] = (await locks.query({ name: "lost gently" })).held;
  await locks.evict("lost gently", holder?.token ?? 0n);
  const { code, stdout } = await first.finished;
  assert.match(stdout, /cleaned up/);
  assert.equal(code, 70);
});

test("holdfast evict --force admits the next run immediately", async () => {
  const first = run(["forced", "--ttl", "1h", "-k", "10m", "-c", `trap 'echo stopping' TERM; echo $$; ${LOOP}`]);
  const command = await first.commandPid();
  const [holder] = (await locks.query({ name: "forced" })).held;
  const next = locks.acquire("forced");
  await holdfast(["evict", "forced", String(holder?.token), "--force"], { env: { HOLDFAST_URL: url } }).finished;
  const lock = await next;
  assert(lives(command), "the next one had to wait");
  await first.shows(/stopping/);
  process.kill(command, "SIGKILL");
  await lock.release();
  assert.equal((await first.finished).code, 70);
});

test("incident 100: holdfast evict signals COMMAND immediately, and the next run starts when it has stopped", async () => {
  const first = run([
    "evicted",
    "--ttl",
    "1h",
    "-k",
    "10m",
    "-c",
    `trap 'sleep 1; echo cleaned up; exit' TERM; echo $$; ${LOOP}`,
  ]);
  const command = await first.commandPid();
  const [holder] = (await locks.query({ name: "evicted" })).held;
  const next = locks.acquire("evicted", { waitMs: 90_000 });
  const evicting = await holdfast(["evict", "evicted", String(holder?.token)], { env: { HOLDFAST_URL: url } }).finished;
  assert.match(
    evicting.stdout,
    /^evicted the holder of evicted with token \d+; the next holder starts once it has stopped, within \S+ min\n$/,
  );
  const lock = await next;
  assert(!lives(command), "the next one began beside the old command");
  await lock.release();
  const { code, stdout } = await first.finished;
  assert.equal(code, 70);
  assert.match(stdout, /cleaned up/);
});

test("a killed watchdog is replaced", async () => {
  const first = run(["replaced", "-c", `echo $$; ${LOOP}`]);
  const command = await first.commandPid();
  const guards = (): number[] => childrenOf(first.pid).flatMap(({ pid }) => (pid === command ? [] : pid));
  const [guard = 0] = guards();
  process.kill(guard, "SIGKILL");
  await until(() => guards().some((pid) => pid !== guard), "there is another guard");
  await until(() => groupSize(guard) === 0, "the countdown of the old one is gone");
  first.child.kill("SIGKILL");
  await until(() => !lives(command), "COMMAND is gone");
});

test("killing a waiting holdfast leaves no process and no request behind", async () => {
  const lock = await locks.acquire("waiting");
  const waiter = run(["waiting", "--", "true"]);
  await until(async () => (await locks.query({ name: "waiting" })).pending.length === 1, "it waits");
  const left = childrenOf(waiter.pid);
  assert.equal(left.length, 2, "the process that is to become COMMAND, and the guard");
  waiter.child.kill("SIGKILL");
  await until(() => left.every(({ pid }) => !lives(pid)), "its children are gone");
  await lock.release();
  await (await locks.acquire("waiting", { waitMs: 60_000 })).release();
});

test("a signal ends the wait and the process, and the request leaves the queue", async () => {
  const lock = await locks.acquire("interrupted");
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    const waiter = run(["interrupted", "--", "echo", "never"]);
    await until(async () => (await locks.query({ name: "interrupted" })).pending.length === 1, "it waits");
    waiter.child.kill(signal);
    const finished = await waiter.finished;
    assert.equal(finished.signal, signal);
    assert.equal(finished.stdout + finished.stderr, "");
    assert.equal((await locks.query({ name: "interrupted" })).pending.length, 0);
  }
  await lock.release();
});

test("a full pipe on standard error blocks neither renewals nor COMMAND's exit and exit code", async () => {
  const codeFile = join(directory.path, "code");
  // The pipe is filled before holdfast starts, and is never read.
  const command = `'${process.execPath}' '${MAIN}' run full -v --ttl 9s -k 0 -c 'until [ -e ${codeFile}.go ]; do sleep 0.1; done; exit 5'`;
  const writer = `yes | head -c 65536 >&2; ${command}; echo $? >'${codeFile}'`;
  const pipeline = start("/bin/sh", ["-c", `{ ${writer}; } 2>&1 >/dev/null </dev/null | sleep 60`], {
    env: { HOLDFAST_URL: url },
  });
  await renewed("full");
  writeFileSync(`${codeFile}.go`, "");
  await until(() => existsSync(codeFile) && readFileSync(codeFile, "utf8") !== "", "it ended");
  assert.equal(readFileSync(codeFile, "utf8"), "5\n");
  for (const { pid } of childrenOf(pipeline.pid)) new ProcessTree(pid).signal("SIGKILL");
});

test("a COMMAND that is stuck on a full pipe keeps its lock", async () => {
  const stuck = start(
    "/bin/sh",
    ["-c", `'${process.execPath}' '${MAIN}' run stuck --ttl 9s -k 0 -- yes </dev/null | sleep 60`],
    {
      env: { HOLDFAST_URL: url },
    },
  );
  await until(() => childrenOf(stuck.pid).length === 2, "the pipeline runs");
  await renewed("stuck");
  assert.equal(await locks.tryAcquire("stuck"), null);
  for (const { pid } of childrenOf(stuck.pid)) process.kill(pid, "SIGTERM");
  await (await locks.acquire("stuck", { waitMs: 60_000 })).release();
});

test("COMMAND's standard error keeps its blocking mode", async () => {
  // Uses a shell's pipe, because those that Node creates are sockets. The delay lets holdfast finish its startup.
  const command = `'${process.execPath}' '${MAIN}' run flags -v -c 'sleep 0.5; cat /proc/self/fdinfo/2'`;
  const { stdout } = await start("bash", ["-c", `${command} 2> >(cat >/dev/null)`]).finished;
  const flags = Number.parseInt(/flags:\s*(\d+)/.exec(stdout)?.[1] ?? "", 8);
  assert.equal(flags & 0o4000, 0, "O_NONBLOCK is set on the pipe that COMMAND writes to");
});

test("no process remains after a normal exit", async () => {
  const ordinary = run(["orderly", "-c", `trap 'exit 0' USR1; echo $$; ${LOOP}`]);
  const command = await ordinary.commandPid();
  const children = childrenOf(ordinary.pid).map(({ pid }) => pid);
  assert.equal(children.length, 2);
  assert(children.includes(command));
  process.kill(command, "SIGUSR1");
  assert.equal((await ordinary.finished).code, 0);
  await until(() => children.every((pid) => !lives(pid)), "guard and COMMAND are gone");
});
