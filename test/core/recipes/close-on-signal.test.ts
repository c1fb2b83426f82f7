/** `closeOnSignal` preserves the program's own signal handling. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { test } from "node:test";
import { connect } from "../../../src/index.ts";
import { requireFacility } from "../../../servers/facilities.ts";

const PROGRAM = join(import.meta.dirname, "signalled-program.ts");
/** The test runner passes `--report-signal`, with which Node itself listens to SIGUSR2. */
const NODE_OPTIONS = process.execArgv.filter((option) => !option.startsWith("--report-"));

interface Ending {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly lines: readonly string[];
}

/**
 * Starts the program, sends the signals at least half a second apart once its work has begun, and waits for its exit.
 */
async function run(also: readonly string[], signals: readonly NodeJS.Signals[], managers = 2): Promise<Ending> {
  requireFacility("posix");
  const program = spawn(process.execPath, [...NODE_OPTIONS, PROGRAM, ...also], {
    stdio: ["ignore", "pipe", also.includes("throws") || also.includes("exits") ? "ignore" : "inherit"],
  });
  const exited = once(program, "close") as Promise<[number | null, NodeJS.Signals | null]>;
  let text = "";
  const begun = Promise.withResolvers<void>();
  program.stdout.setEncoding("utf8").on("data", (chunk: string) => {
    text += chunk;
    if (text.split("begin").length > managers) begun.resolve();
  });
  await begun.promise;
  const [first, second] = signals;
  program.kill(first);
  // Repeated, because a stalled process would take two signals for one.
  const repeating = setInterval(() => second && program.kill(second), 600);
  const [code, signal] = await exited.finally(() => clearInterval(repeating));
  return { code, signal, lines: text.trim().split("\n") };
}

const BOTH = ["begin", "begin", "end", "end"];

test(
  "without other listeners, the signal ends the process once all managers have closed",
  { concurrency: 3 },
  async (t) => {
    await Promise.all([
      t.test("SIGTERM", async () => {
        assert.deepEqual(await run([], ["SIGTERM"]), { code: null, signal: "SIGTERM", lines: BOTH });
      }),
      t.test(
        "incident 112: SIGINT with the signal-exit package, which leaves the exit to other listeners",
        async () => {
          const lines = [...BOTH, "signal-exit"];
          assert.deepEqual(await run(["signal-exit"], ["SIGINT"]), { code: null, signal: "SIGINT", lines });
        },
      ),
      t.test("with two copies of this package in the process", async () => {
        const lines = ["begin", "begin", "begin", "end", "end", "end"];
        assert.deepEqual(await run(["copy"], ["SIGTERM"], 3), { code: null, signal: "SIGTERM", lines });
      }),
    ]);
  },
);

for (const signal of ["SIGUSR2", "SIGHUP"] as const) {
  test(`${signal} in the signals of one manager closes all of them, and then ends the process`, async () => {
    assert.deepEqual(await run(["more-signals"], [signal]), { code: null, signal, lines: BOTH });
  });
}

test("a signal that is not listed keeps its default action", async () => {
  assert.deepEqual(await run([], ["SIGUSR2"]), { code: null, signal: "SIGUSR2", lines: ["begin", "begin"] });
});

test("signals replaces the default list, and a listener remains only while a manager lists its signal", async () => {
  const counts = () => ["SIGTERM", "SIGHUP", "SIGUSR2"].map((signal) => process.listenerCount(signal));
  const before = counts();
  const added = () => counts().map((count, index) => count - (before[index] ?? 0));
  const [first, second] = [await connect("memory:"), await connect("memory:")];
  first.closeOnSignal({ signals: ["SIGHUP", "SIGUSR2", "SIGHUP"] });
  assert.deepEqual(added(), [0, 1, 1]);
  second.closeOnSignal({ signals: ["SIGTERM", "SIGHUP"] });
  assert.deepEqual(added(), [1, 1, 1]);
  await first.close();
  assert.deepEqual(added(), [1, 1, 0]);
  second.closeOnSignal({ signals: ["SIGUSR2"] });
  assert.deepEqual(added(), [0, 0, 1]);
  await second.close();
  assert.deepEqual(added(), [0, 0, 0]);
});

test("invalid signals are refused before any listener is added", async (t) => {
  const locks = await connect("memory:");
  t.after(() => locks.close());
  const before = process.listenerCount("SIGTERM");
  const refusals = [
    ["SIGTERM", /must be an array/],
    [null, /must be an array/],
    [[], /must not be empty/],
    [["SIGTERM", "SIGKILL"], /only SIGTERM, SIGINT, .*; received "SIGKILL"/],
    [["SIGTERM", "sighup"], /received "sighup"/],
    [["SIGTERM", "exit"], /received "exit"/],
    [["SIGTERM", 1], /may contain only/],
  ] as const;
  for (const [signals, message] of refusals) assert.throws(() => locks.closeOnSignal({ signals } as never), message);
  assert.equal(process.listenerCount("SIGTERM"), before);
});

test("a program with its own listener receives the signal once, and decides when to exit", async () => {
  assert.deepEqual(await run(["listens"], ["SIGTERM"]), {
    code: 7,
    signal: null,
    lines: ["begin", "begin", "told", "end", "end", "done"],
  });
});

test("a listener that exits under running work causes one warning", async () => {
  const lines = ["begin", "begin", "HOLDFAST_SHUTDOWN_INTERRUPTED"];
  assert.deepEqual(await run(["exits"], ["SIGTERM"]), { code: 143, signal: null, lines });
});

test("a second signal cuts finishMs short", async () => {
  const lines = ["begin", "begin"];
  assert.deepEqual(await run(["endless"], ["SIGINT", "SIGINT"]), { code: null, signal: "SIGINT", lines });
});

test("incident 133: a SIGTERM during the shutdown ends a program that listens only for SIGINT", async () => {
  const lines = ["begin", "begin", "told"];
  const ending = await run(["endless", "listens-to-sigint"], ["SIGINT", "SIGTERM"]);
  assert.deepEqual(ending, { code: null, signal: "SIGTERM", lines });
});

test("no listener remains after the last manager closes", async () => {
  const before = [process.listeners("SIGTERM"), process.listeners("SIGINT")];
  const managers = [await connect("memory:"), await connect("memory:")];
  for (const locks of managers) locks.closeOnSignal();
  assert.equal(process.listenerCount("SIGTERM"), (before[0]?.length ?? 0) + 1, "one for all");
  for (const locks of managers) await locks.close();
  assert.deepEqual([process.listeners("SIGTERM"), process.listeners("SIGINT")], before);
  assert.throws(() => managers[0]?.closeOnSignal(), { code: "CLOSED" });
});

test("an unhandled ClosedError does not cut off running work, but any other error still ends the process", async () => {
  assert.deepEqual(await run(["waits"], ["SIGTERM"]), { code: null, signal: "SIGTERM", lines: BOTH });
  const interrupted = await run(["interrupted"], ["SIGTERM"], 3);
  assert.deepEqual(interrupted, { code: null, signal: "SIGTERM", lines: ["begin", ...BOTH] });
  assert.deepEqual(await run(["throws"], ["SIGTERM"]), { code: 1, signal: null, lines: ["begin", "begin"] });
});

test("beforeClose runs after schedules and elections, while all managers grant", { concurrency: 2 }, async (t) => {
  requireFacility("posix");
  const failed = "the shutdown continues, although beforeClose failed:";
  const behaviors = {
    finishes: [],
    rejects: [`${failed} no server`],
    hangs: [`${failed} it did not finish within hookTimeoutMs (200 ms)`],
    "is hurried": [],
  };
  const check = async (behavior, warnings) => {
    const program = spawn(process.execPath, [
      ...NODE_OPTIONS,
      join(import.meta.dirname, "hooked-program.ts"),
      behavior,
    ]);
    const [output, [, signal]] = await Promise.all([program.stdout.toArray(), once(program, "close")]);
    const lines = output.join("").trim().split("\n");
    assert.deepEqual({ signal, lines }, { signal: "SIGTERM", lines: ["locked", ...warnings, "closed: true"] });
  };
  await Promise.all(
    Object.entries(behaviors).map(([name, warnings]) => t.test(`it ${name}`, () => check(name, warnings))),
  );
});

test("a hook must be a function, and its timeout a duration", async () => {
  const locks = await connect("memory:");
  assert.throws(() => locks.closeOnSignal({ beforeClose: Promise.resolve() }), /beforeClose must be a function/);
  assert.throws(() => locks.closeOnSignal({ afterClose: null }), /afterClose must be a function/);
  assert.throws(() => locks.closeOnSignal({ hookTimeoutMs: -1 }), /hookTimeoutMs must be between/);
  await locks.close();
});
