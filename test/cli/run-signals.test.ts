/** Signals sent to `holdfast run` without a terminal. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { assumeTiming, timingSensitive } from "../support/timing.ts";
import { cleanEnvironment, holdfast, lives, MAIN, pause, Running, until } from "./command-line.ts";

requireFacility("linux");

const FORWARDED = ["SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGALRM"] as const;

for (const signal of FORWARDED) {
  test(`${signal} is forwarded to COMMAND`, async () => {
    const name = signal.slice(3);
    const run = holdfast([
      "run",
      "x",
      "-c",
      `trap 'echo got ${name}; exit 9' ${name}; echo $$; while :; do sleep 0.05; done`,
    ]);
    await run.commandPid();
    run.child.kill(signal);
    const { code, stdout, stderr } = await run.finished;
    assert.match(stdout, new RegExp(`got ${name}\n`));
    assert.equal(code, 9);
    assert.doesNotMatch(stderr, /holdfast/);
  });
}

test("incident 37: SIGINT is forwarded, and COMMAND keeps its standard input and exit code", async () => {
  const script =
    "process.on('SIGINT', () => process.exit(42)); process.stdin.on('end', () => console.log('ready')).pipe(process.stdout); setInterval(() => {}, 1000)";
  const run = holdfast(["run", "x", "--", process.execPath, "-e", script], { input: "from standard input\n" });
  await run.shows(/^from standard input\nready\n$/);
  run.child.kill("SIGINT");
  const { code, stderr } = await run.finished;
  assert.equal(code, 42);
  assert.equal(stderr, "");
});

test("incident 36: a signal reaches COMMAND's whole process group, not only its shell", async () => {
  const run = holdfast(["run", "x", "-c", "sleep 60 & echo $!; wait; echo never"]);
  const child = await run.commandPid();
  run.child.kill("SIGTERM");
  assert.equal((await run.finished).signal, "SIGTERM");
  assert(!lives(child), "the child of the shell survived");
});

test("incident 36: when the shell is killed, its children do not continue without the lock", async () => {
  const run = holdfast(["run", "x", "-c", "sleep 60 & echo $! $$; wait"]);
  const [, child, shell] = await run.shows(/^(\d+) (\d+)$/m);
  process.kill(Number(shell), "SIGKILL");
  const { code } = await run.finished;
  assert.equal(code, 137);
  assert(!lives(Number(child)), "the child of the shell survived");
});

test("after a forwarded SIGTERM, remaining processes that ignore it are killed", async () => {
  const run = holdfast([
    "run",
    "x",
    "-k",
    "500ms",
    "-c",
    "trap 'exit 0' TERM; (trap '' TERM; sleep 60 & echo $!; wait; sleep 60) & wait",
  ]);
  const child = await run.commandPid();
  run.child.kill("SIGTERM");
  assert.equal((await run.finished).code, 0);
  assert(!lives(child), "the rest of the group survived");
});

const IN_OTHER_GROUP = {
  "timeout(1)": "timeout 1h sh -c 'echo $$; exec sleep 90'; echo finished",
  "job control": `exec bash -c 'set -m; (trap "" TERM; echo $BASHPID; exec sleep 90) & wait'`,
};

for (const [how, line] of Object.entries(IN_OTHER_GROUP)) {
  for (const signal of ["SIGTERM", "SIGKILL"] as const) {
    test(`work started through ${how} is stopped when holdfast receives ${signal}`, async () => {
      const run = holdfast(["run", "x", "-k", "200ms", "-c", line]);
      const worker = await run.commandPid();
      const exited = once(run.child, "exit");
      run.child.kill(signal);
      await exited;
      if (signal === "SIGKILL") await until(() => !lives(worker), "the watchdog stops the work", 20_000);
      assert(!lives(worker), "the work survived");
    });
  }
}

for (const ending of ["", "trap 'exit 130' INT;"]) {
  test(`Ctrl-C in the foreground stops the calling script and work in another group: ${ending || "no trap"}`, async () => {
    const line = `${ending} timeout 1h sh -c 'echo $$; exec sleep 90' & wait`;
    const words = [process.execPath, MAIN, "run", "x", "--foreground", "-c", line];
    const env = cleanEnvironment({});
    const script = '"$@"; echo "next step after exit code $?"';
    const shell = new Running(spawn("bash", ["-c", script, "bash", ...words], { detached: true, env }));
    const worker = await shell.commandPid();
    const exited = once(shell.child, "exit");
    process.kill(-shell.pid, "SIGINT");
    const end = await exited;
    // If the script continued, its last line can arrive after its exit.
    if (shell.child.exitCode === 0) await shell.shows(/next step/);
    assert.deepEqual(end, [null, "SIGINT"], `the script continued: ${shell.stdout}${shell.stderr}`);
    assert(!lives(worker), "the work survived");
  });
}

for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
  test(`holdfast ends by ${signal} when Node reports it after the exit of COMMAND`, async () => {
    const delaySignal = `
      const on = process.on.bind(process);
      process.on = (event, listener) => on(event, event === "${signal}" ? () => setTimeout(listener, 100) : listener);`;
    const preload = `--import=data:text/javascript,${encodeURIComponent(delaySignal)}`;
    const words = [preload, MAIN, "run", "x", "--foreground", "-c", "echo $$; exec sleep 90"];
    const run = new Running(spawn(process.execPath, words, { detached: true, env: cleanEnvironment({}) }));
    await run.commandPid();
    process.kill(-run.pid, signal);
    assert.equal((await run.finished).signal, signal);
  });
}

/** An environment in which each pause between two polls lasts `ms`, which stretches the wait for a late signal. */
function withSlowPolls(ms) {
  const source = `
    import timers from "node:timers/promises";
    import { syncBuiltinESMExports } from "node:module";
    const pause = timers.setTimeout;
    timers.setTimeout = () => pause(${ms});
    syncBuiltinESMExports();`;
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(source)}` };
}

test("the work of a COMMAND that a signal has ended is stopped before the wait for a late signal", async (t) => {
  const line = "sleep 90 & echo $!; kill -TERM $$";
  const run = holdfast(["run", "x", "-c", line], { env: withSlowPolls(60_000) });
  t.after(() => run.child.kill("SIGKILL"));
  const worker = await run.commandPid();
  await until(() => !lives(worker), "the work is stopped", 20_000);
});

test(
  "--max-hold does not replace COMMAND's exit code during the wait for a late signal",
  timingSensitive("the shell must exit within --max-hold", async (_t, scale) => {
    const words = ["run", "x", "--max-hold", `${2_000 * scale}ms`, "-c", "echo ended; exit 143"];
    const { code, stdout } = await holdfast(words, { env: withSlowPolls(200 * scale) }).finished;
    assumeTiming(stdout !== "", "the shell reached its exit");
    assert.equal(code, 143);
  }),
);

test("background processes survive a normal exit", async () => {
  const run = holdfast(["run", "x", "-c", "sleep 60 >/dev/null 2>&1 & echo $!"]);
  const child = await run.commandPid();
  assert.equal((await run.finished).code, 0);
  await pause(300);
  assert(lives(child), "the daemon was killed");
  process.kill(child, "SIGKILL");
});

test("a second SIGINT kills COMMAND", async () => {
  const run = holdfast(["run", "x", "-c", "trap 'echo INT' INT; echo $$; while :; do sleep 0.05; done"]);
  const pid = await run.commandPid();
  run.child.kill("SIGINT");
  await run.shows(/^INT$/m);
  assert(lives(pid));
  run.child.kill("SIGINT");
  assert.equal((await run.finished).signal, "SIGINT");
  await until(() => !lives(pid), "COMMAND is gone");
});

test("a COMMAND may finish its work after a forwarded TERM", async () => {
  const run = holdfast([
    "run",
    "x",
    "-c",
    "trap 'sleep 0.5; echo done; exit 4' TERM; echo $$; while :; do sleep 0.05; done",
  ]);
  await run.commandPid();
  run.child.kill("SIGTERM");
  const { code, stdout } = await run.finished;
  assert.match(stdout, /done/);
  assert.equal(code, 4);
});

test(
  "--kill-after: a COMMAND that ignores TERM is killed",
  timingSensitive("the shell must start within --max-hold", async (_t, scale) => {
    const started = performance.now();
    const line = "trap '' TERM; echo $$; sleep 60; echo survived";
    const { code, stdout } = await holdfast(["run", "x", "--max-hold", `${2_000 * scale}ms`, "-k", "2s", "-c", line])
      .finished;
    assumeTiming(stdout !== "", "the trap was set before SIGTERM");
    assert.equal(code, 124);
    assert.match(stdout, /^\d+\n$/);
    assert(!lives(Number(stdout)));
    assert(performance.now() - started >= 4_000, "SIGKILL came early");
  }),
);

test("COMMAND inherits standard input, output and error", async () => {
  const { stdout, stderr, code } = await holdfast(["run", "x", "-c", "cat; echo problem >&2"], { input: "a\0b\n" })
    .finished;
  assert.equal(stdout, "a\0b\n");
  assert.equal(stderr, "problem\n");
  assert.equal(code, 0);
});

test("COMMAND leads a process group of its own", async () => {
  const script =
    "const s = require('fs').readFileSync('/proc/self/stat', 'utf8'); console.log(process.pid, s.slice(s.lastIndexOf(')') + 2).split(' ')[2])";
  const { stdout } = await holdfast(["run", "x", "--", process.execPath, "-e", script]).finished;
  const [pid, group] = stdout.trim().split(" ");
  assert.equal(group, pid);
});

test("under nohup, COMMAND survives a hangup", async () => {
  const script = 'trap "exit 7" USR2; echo $$; while :; do sleep 0.05; done';
  const running = holdfast(["run", "a", "--", "nohup", "sh", "-c", script]);
  await running.commandPid();
  running.child.kill("SIGHUP");
  await pause(200);
  running.child.kill("SIGUSR2");
  assert.equal((await running.finished).code, 7);
});
