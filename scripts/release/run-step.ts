/** Runs one step of the release check, and decides its verdict from the findings that it records. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, renameSync } from "node:fs";
import { join } from "node:path";
import { readFindings, recordFindings, type Finding } from "./findings.ts";

/** How long a stopped step may take to remove its servers. */
const SHUTDOWN_GRACE_MS = 10_000;

export interface Step {
  readonly name: string;
  /** The arguments of `node`, to which `--results=FILE` is added. */
  readonly args: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** The expected duration on two cores. */
  readonly minutes: number;
  /** The default is twice the expected duration plus five minutes. */
  readonly timeoutMs?: number;
  /** The exit code of the program also counts what is only a note for a release. */
  readonly failsOnNotes?: boolean;
  /** The arguments that repeat the whole step. The default is `args`. */
  readonly repeatArgs?: readonly string[];
  /** The command that repeats single test files, which are appended to its arguments. */
  readonly repeatFiles?: Pick<Step, "args" | "env">;
}

export interface StepAttempt {
  readonly step: string;
  readonly isRepetition: boolean;
  readonly command: string;
  readonly verdict: "passed" | "failed" | "inconclusive" | "interrupted";
  readonly findings: readonly Finding[];
  readonly seconds: number;
  readonly log: string;
}

export interface StepContext {
  /** An existing directory for the step's log and findings. */
  readonly directory: string;
  readonly signal: AbortSignal;
}

/** The step that repeats an inconclusive `attempt`: only its inconclusive files, if all others have run. */
export function repetitionOf(step: Step, { findings }: StepAttempt): Step {
  const files = findings.filter(({ kind }) => kind === "inconclusive").map(({ file }) => file);
  if (step.repeatFiles === undefined || !files.every((file) => file !== undefined))
    return { ...step, args: step.repeatArgs ?? step.args };
  return { ...step, ...step.repeatFiles, args: [...step.repeatFiles.args, ...new Set(files)] };
}

export async function runStep(step: Step, context: StepContext, isRepetition: boolean = false): Promise<StepAttempt> {
  const path = join(context.directory, `${step.name.replaceAll(" ", "-")}-${isRepetition ? 2 : 1}`);
  const [log, results] = [`${path}.log`, `${path}.jsonl`];
  const startMs = performance.now();
  const findings = await execute(step, log, results, context.signal);
  if (isRepetition && verdictOf(findings) === "inconclusive")
    findings.push({ kind: "failed", text: `${step.name} was inconclusive twice` });
  // Later checks of this commit read the file. It must have the runner's findings, and none that stopping the step caused.
  recordFindings(`${path}.new`, findings);
  renameSync(`${path}.new`, results);

  const variables = Object.entries(step.env ?? {}).map(([name, value]) => `${name}=${value}`);
  const command = [...variables, "node", ...step.args].join(" ");
  const seconds = Math.ceil((performance.now() - startMs) / 1_000);
  const found = verdictOf(findings);
  const verdict = context.signal.aborted && found !== "failed" ? "interrupted" : found;
  return { step: step.name, isRepetition, command, verdict, findings, seconds, log };
}

function verdictOf(findings: readonly Finding[]): StepAttempt["verdict"] {
  if (findings.some(({ kind }) => kind === "failed")) return "failed";
  return findings.some(({ kind }) => kind === "inconclusive") ? "inconclusive" : "passed";
}

async function execute(step: Step, log: string, results: string, signal: AbortSignal): Promise<Finding[]> {
  if (signal.aborted) return [];
  const child = start(step, log, results);
  const exit = once(child, "exit") as Promise<[code: number | null, signal: string | null]>;
  const timeoutMs = step.timeoutMs ?? Math.ceil(2 * step.minutes + 5) * 60_000;
  const timeout = AbortSignal.timeout(timeoutMs);
  try {
    await once(child, "exit", { signal: AbortSignal.any([signal, timeout]) });
  } catch (error) {
    if (!signal.aborted && !timeout.aborted) throw error;
    const findings = readFindings(results);
    await stop(child, exit);
    if (signal.aborted) return findings.filter(({ kind }) => kind !== "inconclusive");
    return [...findings, { kind: "inconclusive", text: `the step timed out after ${timeoutMs / 1_000} s` }];
  }
  const [code, killedBy] = await exit;
  const findings = readFindings(results);
  const hasSummary = findings.some(({ kind }) => kind === "summary");
  const explainsCode = ({ kind }: Finding): boolean =>
    kind === "note" ? step.failsOnNotes === true : kind !== "summary";
  if (hasSummary && killedBy === null && (code === 0 || findings.some(explainsCode))) return findings;
  // The program may have crashed because of a violation that it did not record.
  return [...findings, { kind: "failed", text: `${step.name} ended with ${code ?? killedBy} and no complete result` }];
}

function start(step: Step, log: string, results: string): ChildProcess {
  // Holdfast's own variables could change a seed or narrow a test. With CI set, a missing server fails instead of skipping.
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_"));
  const env = { ...Object.fromEntries(inherited), CI: "true", HOLDFAST_RELEASE_CHECK: "1", ...step.env };
  const output = openSync(log, "a");
  const args = [...step.args, `--results=${results}`];
  // A process group of its own, so that stopping the step also stops the tests and servers that it has started.
  const child = spawn(process.execPath, args, { stdio: ["ignore", output, output], env, detached: true });
  closeSync(output);
  const watchdog = startWatchdog(child);
  const terminate = (): void => {
    watchdog.kill();
    signalGroup(child, "SIGTERM");
  };
  process.once("exit", terminate);
  child.once("exit", () => {
    process.off("exit", terminate);
    watchdog.kill();
  });
  return child;
}

/** If the check is killed, its pipe closes. The step would otherwise run beside the resumed check, and either could fail. */
function startWatchdog({ pid }: ChildProcess): ChildProcess {
  const script = 'read _; kill -s KILL -- "-$0"';
  return spawn("sh", ["-c", script, String(pid)], { stdio: ["pipe", "ignore", "ignore"], detached: true });
}

async function stop(child: ChildProcess, exit: Promise<unknown>): Promise<void> {
  const timer = setTimeout(() => signalGroup(child, "SIGKILL"), SHUTDOWN_GRACE_MS);
  signalGroup(child, "SIGTERM");
  await exit.finally(() => clearTimeout(timer));
}

function signalGroup({ pid }: ChildProcess, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}
