/** Runs the steps of a release check and keeps every attempt, so that the check can resume and cannot hide a failure. */
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import {
  appendFileSync,
  closeSync,
  existsSync,
  globSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";

/** Several times the longest step on two cores. */
const STEP_TIMEOUT_MS = 90 * 60_000;
/** The runners continue after a failure, so they print this line as soon as they see one. */
const FAILURE_LINE = /^failed: /m;
/** Failures after this line of a log are caused by the interruption. */
const INTERRUPTION_LINE = "\nThe release check was interrupted.\n";
/** The seed and the counts of a test run, and its fault runs that were inconclusive. */
const RESULT_LINES = /^(To run the same samples|skipped \(\d+\): inconclusive|\d+ passed, ).*/gm;

export interface Step {
  readonly name: string;
  /** The arguments of `node`. */
  readonly args: readonly string[];
  readonly inconclusiveCode?: number;
  /** After this long, the step has hung and fails. */
  readonly timeoutMs?: number;
}

export interface Attempt {
  readonly step: string;
  readonly command: string;
  readonly startedAt: string;
  readonly verdict: "passed" | "failed" | "inconclusive" | "interrupted";
  readonly log: string;
}

/** Oldest first. */
export function readAttempts(directory: string): Attempt[] {
  return globSync("*.json", { cwd: directory })
    .map((file) => JSON.parse(readFileSync(join(directory, file), "utf8")) as Attempt)
    .map(withEarlyFailure)
    .toSorted((left, right) => left.startedAt.localeCompare(right.startedAt));
}

/**
 * Marks an interrupted attempt as failed if its log already shows a failure. Otherwise the step would stay pending, and
 * could pass with new seeds.
 */
function withEarlyFailure(attempt: Attempt): Attempt {
  if (attempt.verdict !== "interrupted") return attempt;
  const [beforeInterruption = ""] = readLog(attempt).split(INTERRUPTION_LINE);
  return FAILURE_LINE.test(beforeInterruption) ? { ...attempt, verdict: "failed" } : attempt;
}

function readLog({ log }: Attempt): string {
  return existsSync(log) ? readFileSync(log, "utf8") : "";
}

/** A failure is final for its commit, because a later pass does not explain it. */
export function stateOf(step: Step, attempts: readonly Attempt[]): "passed" | "failed" | "pending" {
  const verdicts = attempts.filter((attempt) => attempt.step === step.name).map(({ verdict }) => verdict);
  if (verdicts.includes("failed")) return "failed";
  return verdicts.includes("passed") ? "passed" : "pending";
}

/**
 * Unless the step has failed, the attempt stays "interrupted" if `signal` aborts, or if `confirmCommit` throws because
 * the checkout has changed.
 */
export async function runStep(
  step: Step,
  directory: string,
  signal: AbortSignal,
  confirmCommit: () => void,
): Promise<Attempt> {
  const path = join(directory, `${step.name.replaceAll(" ", "-")}-${randomUUID().slice(0, 8)}`);
  const startedAt = new Date().toISOString();
  const save = (verdict: Attempt["verdict"]): Attempt => {
    const attempt = { step: step.name, command: `node ${step.args.join(" ")}`, startedAt, verdict, log: `${path}.log` };
    writeFileSync(path, JSON.stringify(attempt));
    renameSync(path, `${path}.json`);
    return attempt;
  };
  mkdirSync(directory, { recursive: true });
  const interrupted = save("interrupted");

  // Holdfast's own variables could fix a seed or narrow a test. With CI set, a missing server fails instead of skipping.
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_"));
  const env = { ...Object.fromEntries(inherited), CI: "true" };
  const log = openSync(interrupted.log, "a");
  // A process group of its own, so that an interruption also stops the tests and servers that the step has started.
  const child = spawn(process.execPath, step.args, { stdio: ["ignore", log, log], env, detached: true });
  closeSync(log);
  const stop = (line: string, killSignal: NodeJS.Signals): void => {
    appendFileSync(interrupted.log, line);
    if (child.pid !== undefined) process.kill(-child.pid, killSignal);
  };
  const interrupt = (): void => stop(INTERRUPTION_LINE, "SIGTERM");
  const timeout = setTimeout(
    () => stop("\nfailed: the step timed out\n", "SIGKILL"),
    step.timeoutMs ?? STEP_TIMEOUT_MS,
  );
  signal.addEventListener("abort", interrupt);
  const [code] = (await once(child, "exit")) as [number | null];
  signal.removeEventListener("abort", interrupt);
  clearTimeout(timeout);

  if (signal.aborted) return withEarlyFailure(interrupted);
  const failure = code === 0 || code === step.inconclusiveCode ? undefined : save("failed");
  confirmCommit();
  return failure ?? save(code === 0 ? "passed" : "inconclusive");
}

export function describeAttempt(attempt: Attempt): string {
  const { verdict, step, command, log } = attempt;
  const lines = [`${verdict}: ${step}: ${command}`, ...(readLog(attempt).match(RESULT_LINES) ?? [])];
  if (verdict !== "passed") lines.push(`see ${log}`);
  return lines.join("\n  ");
}

export function countStates(steps: readonly Step[], attempts: readonly Attempt[]): string {
  const count = (state: string): number => steps.filter((step) => stateOf(step, attempts) === state).length;
  return `${count("passed")} steps passed, ${count("failed")} failed, ${count("pending")} pending`;
}
