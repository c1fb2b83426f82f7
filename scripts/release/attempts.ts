/** Runs the steps of a release check and keeps every attempt, so that the check can resume and cannot hide a failure. */
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { closeSync, globSync, mkdirSync, openSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export interface Step {
  readonly name: string;
  /** The arguments of `node`. */
  readonly args: readonly string[];
  readonly inconclusiveCode?: number;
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
    .toSorted((left, right) => left.startedAt.localeCompare(right.startedAt));
}

/** A failure is final for its commit, because a later pass does not explain it. */
export function stateOf(step: Step, attempts: readonly Attempt[]): "passed" | "failed" | "pending" {
  const verdicts = attempts.filter((attempt) => attempt.step === step.name).map(({ verdict }) => verdict);
  if (verdicts.includes("failed")) return "failed";
  return verdicts.includes("passed") ? "passed" : "pending";
}

/** The attempt stays "interrupted" if `signal` aborts, or if `confirmCommit` throws because the checkout has changed. */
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
  const log = openSync(interrupted.log, "w");
  // A process group of its own, so that an interruption also stops the tests and servers that the step has started.
  const child = spawn(process.execPath, step.args, { stdio: ["ignore", log, log], env, detached: true });
  closeSync(log);
  const stop = (): void => {
    if (child.pid !== undefined) process.kill(-child.pid);
  };
  signal.addEventListener("abort", stop);
  const [code] = (await once(child, "exit")) as [number | null];
  signal.removeEventListener("abort", stop);

  if (signal.aborted) return interrupted;
  confirmCommit();
  if (code === 0) return save("passed");
  return save(code === step.inconclusiveCode ? "inconclusive" : "failed");
}

export function describeAttempt({ verdict, step, command, log }: Attempt): string {
  return `${verdict}: ${step}: ${command}${verdict === "passed" ? "" : `\n  see ${log}`}`;
}

export function countStates(steps: readonly Step[], attempts: readonly Attempt[]): string {
  const count = (state: string): number => steps.filter((step) => stateOf(step, attempts) === state).length;
  return `${count("passed")} steps passed, ${count("failed")} failed, ${count("pending")} pending`;
}
