/** Mistakes on the command line. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import * as fc from "fast-check";
import manifest from "../../package.json" with { type: "json" };
import { UsageError } from "../../src/cli/arguments.ts";
import { parseCommandLine } from "../../src/cli/usage.ts";
import { COMMANDS, optionsOf } from "../../src/cli/commands.ts";
import { describeMs } from "../../src/cli/duration.ts";
import { exitCodeOf } from "../../src/cli/exit-codes.ts";
import { nearest } from "../../src/config/nearest.ts";
import { readRunOptions, type RunOptions } from "../../src/cli/run/options.ts";
import { printable, shellQuote } from "../../src/cli/shell-words.ts";
import { SEED } from "../seed.ts";
import { holdfast } from "./command-line.ts";

function options(words: readonly string[], terminal = false): RunOptions {
  return readRunOptions(parseCommandLine(["run", ...words]), terminal);
}

function mistakeIn(words: readonly string[]): UsageError | undefined {
  try {
    parseCommandLine(words);
    return undefined;
  } catch (error) {
    assert(error instanceof UsageError, error);
    return error;
  }
}

test("default options", () => {
  assert.deepEqual(options(["nightly", "--", "cmd", "-n", "--", "x"]), {
    name: "nightly",
    command: ["cmd", "-n", "--", "x"],
    schedule: undefined,
    retryFailed: false,
    doneCode: 0,
    shared: false,
    permits: undefined,
    weight: undefined,
    also: [],
    waitMs: undefined,
    busyCode: 75,
    storeWaitMs: 0,
    slackMs: 350,
    headStartMs: 150,
    ttlMs: 30_000,
    atLeastMs: 0,
    maxHoldMs: undefined,
    killAfterMs: 5_000,
    foreground: false,
    quietWhenBusy: false,
    quiet: false,
    verbose: false,
  });
});

test("every option, long and short, before and after NAME", () => {
  const long = options(["--wait", "5s", "x", "--busy-code=3", "--ttl=1m", "--at-least", "2h", "--shared", "--", "c"]);
  assert.equal(long.waitMs, 5_000);
  assert.equal(long.busyCode, 3);
  assert.equal(long.ttlMs, 60_000);
  assert.equal(long.atLeastMs, 7_200_000);
  assert.equal(long.shared, true);
  const short = options([
    "-sqv",
    "x",
    "-w500ms",
    "-E",
    "0",
    "-k",
    "1s",
    "--max-hold",
    "10m",
    "--foreground",
    "--",
    "c",
  ]);
  assert.equal(short.shared && short.quiet && short.verbose && short.foreground, true);
  assert.equal(short.waitMs, 500);
  assert.equal(short.busyCode, 0);
  assert.equal(short.killAfterMs, 1_000);
  assert.equal(short.maxHoldMs, 600_000);
  assert.equal(options(["x", "-n", "--", "c"]).waitMs, 0);
  assert.deepEqual(options(["x", "-c", "a | b"]).command, "a | b");
  assert.equal(options(["x", "--", "c"], true).foreground, true, "a terminal on standard input means --foreground");
});

test("-k is at most half of --ttl, less the time that the watchdog needs", () => {
  assert.equal(options(["x", "--ttl", "4s", "--", "c"]).killAfterMs, 1_600);
  assert.equal(options(["x", "--ttl", "4s", "-k", "2s", "--", "c"]).killAfterMs, 1_600);
});

test("durations and flock's options are accepted as people type them", () => {
  for (const [line, waitMs] of Object.entries({
    "--wait 1h30m": 5_400_000,
    "--wait 1d": 86_400_000,
    "--wait=10min": 600_000,
    "--wait 1.5m": 90_000,
    "--wait 0": 0,
    "-xn": 0,
    "-eon": 0,
    "--nonblock": 0,
    "--exclusive --nb": 0,
    "-xw 10": 10_000,
    "-xw.5": 500,
    "--timeout 2": 2_000,
    "--timeout=2m": 120_000,
  })) {
    assert.equal(options([...line.split(" "), "x", "--", "c"]).waitMs, waitMs, line);
  }
  const combined = options(["x", "-nE3", "-qc", "a b"]);
  assert.deepEqual([combined.busyCode, combined.quiet, combined.command], [3, true, "a b"]);
});

test("a mistake is named", () => {
  for (const [line, problem] of [
    ["run x make -j 4", /^put -- before COMMAND\. Usage/],
    ["run x --ttl=30 -- c", /^--ttl must be a duration.*; received "30"$/],
    ["rum x -- c", /^unknown command "rum" \(did you mean run\?\)$/],
    ["run x --tll 60s -- c", /^unknown option --tll \(did you mean --ttl\?\)$/],
    ["run x --at-least 7d -- c", /^--at-least must be at most 24h \(--once-per allows 31d\)/],
    ["nightly -- true", /^unknown command "nightly" \(expected run, /],
    ["--url memory: ls a", /^options must follow/],
    ["doctor sqlite:a.db", /^put --url/],
    ["completion csh", /^the shell must be/],
    ["doctor please", /^unexpected argument/],
    ["run my job -- c", /^unexpected argument "job"/],
    ["run x", /^COMMAND is missing\. Usage/],
    ["run -- c", /^NAME is missing\. Usage/],
    ["run x --ttl 4s -k 3s -- c", /^--kill-after must be at most half of --ttl \(2 s\)/],
    ["run x --nb -w 1s -- c", /^--no-wait cannot be combined with --wait$/],
    ["run x -xs -- c", /^--exclusive cannot be combined/],
    ["run x --once 1m -- c", /^unknown option --once\b/],
    ["run x --once-per 1m --also y -- c", /^--once-per cannot be combined/],
    ["run x --once-per 32d -- c", /period must be/],
    ["run x --once-per 1d --time-zone Mars -- c", /time zone must be/],
    ["run x --retry-failed -- c", /requires --once-per/],
    ["run x --once-per 1d --time-zone BST -- c", /such as Europe\/London/],
    ["show x --once-per 1d --time-zone BST", /such as Europe\/London/],
    ["clear x --cron @daily --time-zone BST", /such as Europe\/London/],
    ["run x --cron daily -- c", /cron expression must have five or six fields/],
    ["run x --cron @daily --once-per 1d -- c", /^--cron cannot be combined/],
    ["run x --at 2026-03-01 -- c", /^--at requires/],
    ["show x --at 2026-02-30", /^--at must be a date/],
    ["ls --url a --url-file b", /^--url cannot be combined/],
    ["run x -c a -- c", /^--command cannot be combined/],
    ["run x -E 256 -- c", /between 0 and 255/],
    ["run x -E -1 -- c", /between 0 and 255; received "-1"$/],
    ["run x --permits -1 -- c", /between 1 and 1000000; received "-1"$/],
    ["run x --permits 3 --weight -1 -- c", /between 1 and --permits \(3\); received "-1"$/],
    ["run x --weight -1 -- c", /^--weight requires --permits, and must be between 1 and that number$/],
    ["run x --wait -1s -- c", /^--wait must be a duration/],
    ["run x --permits -n -- c", /^--permits requires N$/],
    ["run x --ttl 50ms -- c", /between 100ms and 24h/],
    ["run x --max-hold 0 -- c", /greater than 0/],
    ["run x -z -- c", /^unknown option -z\./],
    ["run x --shared=no -- c", /does not take a value/],
    ["run x --wait -- c", /^--wait requires TIME$/],
    ["run  -- c", /empty/],
  ]) {
    assert.match(mistakeIn(line.split(" ")).message, problem, line);
  }
});

test("any arguments are either accepted or a usage error", () => {
  const flags = COMMANDS.flatMap(optionsOf).flatMap(({ long }) => [`--${long}`, `--${long.slice(1)}`]);
  const value = fc.constantFrom(
    "5",
    "0",
    "7d",
    "99d",
    "100000",
    "1m",
    "",
    "-",
    "-nk",
    "-n-",
    "--__proto__",
    "constructor",
  );
  const middle = fc.array(fc.tuple(fc.constantFrom(...flags), value), { maxLength: 2 });
  fc.assert(
    fc.property(
      fc.constantFrom("run", "rum", "lead", "shov", "-n"),
      middle,
      fc.subarray(["--", "c"]),
      (command, pairs, end) => {
        mistakeIn([command, "x", ...pairs.flat(), ...end]);
      },
    ),
    { seed: SEED, numRuns: 1_000 },
  );
});

test("durations in messages", () => {
  assert.equal(describeMs(300), "300 ms");
  assert.equal(describeMs(90_000), "90 s");
  assert.equal(describeMs(600_000), "10 min");
});

test("quoting for shells and escaping for terminals", () => {
  assert.equal(shellQuote("a b"), "'a b'");
  assert.equal(shellQuote(""), "''");
  assert.equal(printable("a\x1b[2Jb\n\u202ec é"), "a\\x1b[2Jb\\x0a\\u{202e}c é");
  assert.equal(nearest("--no-wiat", ["--no-wait", "--wait"]), "--no-wait");
  assert.equal(nearest("--zebra", ["--no-wait", "--wait"]), undefined);
});

test("every code of the library's errors has an exit code", () => {
  for (const [code, expected] of [
    ["LOCK_TIMEOUT", 75],
    ["LOCK_LOST", 70],
    ["ENGINE_UNAVAILABLE", 69],
    ["CONFIG", 78],
    ["NOT_SUPPORTED", 64],
  ] as const) {
    assert.equal(exitCodeOf(Object.assign(new Error("x"), { code })), expected);
  }
  assert.equal(exitCodeOf(new Error("a defect")), 1);
});

test("--help lists every option, and --version prints the version", async () => {
  for (const command of COMMANDS) {
    const { stdout, code } = await holdfast(["help", command.name]).finished;
    assert.doesNotMatch(stdout, /.{81}/);
    assert.equal(code, 0);
    for (const option of optionsOf(command))
      assert(stdout.includes(`--${option.long}`), `${command.name} ${option.long}`);
  }
  assert.equal((await holdfast(["--version"]).finished).stdout, `holdfast ${manifest.version}\n`);
  const bare = await holdfast([]).finished;
  assert.equal(bare.code, 64);
  assert.match(bare.stdout, /holdfast run NAME/);
});

test("an unsupported Node.js version exits with 78 and names the required one", async () => {
  const older = 'Object.defineProperty(process,"versions",{value:{...process.versions,node:"22.12.0"}})';
  const given = process.env["NODE_OPTIONS"] ?? "";
  const env = { NODE_OPTIONS: `${given} --import=data:text/javascript,${encodeURIComponent(older)}` };
  const { code, stderr } = await holdfast(["ls"], { env }).finished;
  assert.equal(code, 78);
  assert.match(stderr, /^holdfast: requires Node 22\.13 or later; found 22\.12\.0 \(/);

  const program = `import { connect } from "${import.meta.resolve("../../src/index.ts")}"; await connect("memory:");`;
  const inCode = spawnSync(process.execPath, ["--input-type=module", "-e", program], {
    env: { ...process.env, ...env },
    encoding: "utf8",
  });
  assert.match(inCode.stderr, /^ConfigError: Holdfast requires Node 22\.13 or later; found 22\.12\.0 \(/m);
});
