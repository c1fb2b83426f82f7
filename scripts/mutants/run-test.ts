/** Runs a test file until its first failure, and then stops the processes that it started. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmod } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { killAtExit, temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { NODE_FLAGS } from "../test-runner/node-flags.ts";
import { EVENT_PREFIX, type Progress } from "./reporter.ts";

const ROOT = join(import.meta.dirname, "../..");
/** The time that a test process has to remove its servers' data after SIGTERM. */
const CLEANUP_MS = 2_000;

export interface Target {
  readonly file: string;
  /** Default: all tests of the file. */
  readonly test?: string | undefined;
}

export interface Failure extends Target {
  readonly error: string;
}

export interface TestRun {
  readonly failure: Failure | undefined;
  /** The longest time in which no test started or ended. */
  readonly longestStepMs: number;
}

/** The run also fails if no test starts or ends for `stepTimeoutMs`, or if no test passes. */
export async function runTest(cwd: string, { file, test }: Target, stepTimeoutMs: number): Promise<TestRun> {
  const temporary = await temporaryDirectory("t");
  // Some servers run as another user.
  await chmod(temporary.path, 0o1777);
  const flags = NODE_FLAGS.map((flag) => flag.replace(ROOT, cwd));
  flags.push(`--test-reporter=${import.meta.resolve("./reporter.ts")}`);
  if (test !== undefined) flags.push(`--test-name-pattern=^${test.replaceAll(/[$()*+./?[\\\]^{|}]/g, "\\$&")}$`);
  const env = { ...process.env, HOLDFAST_SEED: "1", TMPDIR: temporary.path, NODE_COMPILE_CACHE: join(cwd, ".cache") };
  const child = spawn(process.execPath, [...flags, file], { cwd, env, detached: true, stdio: "pipe" });
  const forget = killAtExit(child);
  child.stderr.resume();

  const running = new Set<string>();
  let failure: Failure | undefined;
  let passed = 0;
  let lastStepAt = performance.now();
  let longestStepMs = 0;
  const timeout = setTimeout(() => fail([...running][0], `no progress for ${stepTimeoutMs} ms`), stepTimeoutMs);

  function fail(name: string | undefined, error: string): void {
    if (failure !== undefined) return;
    failure = { file, test: name, error: error.replaceAll(/\s+/g, " ") };
    child.kill("SIGTERM");
    setTimeout(() => child.kill("SIGKILL"), CLEANUP_MS).unref();
  }

  function endStep(): void {
    longestStepMs = Math.max(longestStepMs, performance.now() - lastStepAt);
    lastStepAt = performance.now();
    timeout.refresh();
  }

  createInterface(child.stdout).on("line", (line) => {
    if (!line.startsWith(EVENT_PREFIX) || failure !== undefined) return;
    const { state, name, error = "" } = JSON.parse(line.slice(EVENT_PREFIX.length)) as Progress;
    endStep();
    if (state === "started") running.add(name);
    else running.delete(name);
    if (state === "passed") passed++;
    if (state === "failed") fail(name, error);
  });
  child.once("exit", () => {
    if (child.pid !== undefined) killGroup(child.pid);
    // A descendant in another process group could keep the pipes open.
    setTimeout(() => child.stdio.forEach((pipe) => pipe?.destroy()), CLEANUP_MS).unref();
  });
  await once(child, "close");
  endStep();
  clearTimeout(timeout);
  forget();
  if (child.exitCode !== 0) fail([...running][0], `exited with ${child.exitCode ?? child.signalCode}`);
  if (passed === 0) fail(undefined, "no test ran");
  await temporary.remove();
  return { failure, longestStepMs };
}

function killGroup(leader: number): void {
  try {
    process.kill(-leader, "SIGKILL");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}
