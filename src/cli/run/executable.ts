/** Resolves the command before the lock is requested, so that a typo neither waits nor claims a period. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { DEFAULT_PATH, findExecutable, interpreterOf, isPath } from "../../platform/executable.ts";
import { isIntactArgument } from "../../platform/raw-input.ts";
import { batchProblem, cmdCommand, cmdLine, isBatchFile, nodeScriptOfShim } from "../../platform/windows-command.ts";
import { EXIT, Failure } from "../exit-codes.ts";
import { redactArgument } from "../secrets.ts";
import type { LaunchOptions } from "./launched.ts";

export type ResolvedCommand = Pick<LaunchOptions, "command" | "isVerbatim">;

/**
 * A string is a shell line. Throws `Failure`: 127 if not found, 126 if not executable, 64 if an argument would be
 * changed.
 */
export function resolveCommand(given: readonly string[] | string): ResolvedCommand {
  if (![given].flat().every(isIntactArgument)) {
    const advice = "Pass other bytes through a file or standard input.";
    throw new Failure(EXIT.usage, `COMMAND and its arguments must be valid UTF-8. ${advice}`);
  }
  if (process.platform === "win32") return windowsCommand(given);
  return { command: typeof given === "string" ? ["/bin/sh", "-c", given] : posixCommand(given), isVerbatim: false };
}

function posixCommand([name = "", ...rest]: readonly string[]): string[] {
  const path = locate(name);
  const interpreter = interpreterOf(path);
  // The execvp of musl does not fall back to sh.
  if (interpreter === "") return ["/bin/sh", "--", path, ...rest];
  if (interpreter !== undefined && !existsSync(interpreter)) {
    throw new Failure(EXIT.notFound, `${name}: interpreter ${JSON.stringify(interpreter)} not found`);
  }
  // The launcher runs env(1), which would take this name for an assignment. `nice -n 0` only executes it.
  const prefix = name.includes("=") ? [locate("nice", {}), "-n", "0", "--"] : [];
  return [...prefix, name, ...rest];
}

function windowsCommand(given: readonly string[] | string): ResolvedCommand {
  if (typeof given === "string") {
    if (/[\r\n]/.test(given)) throw new Failure(EXIT.usage, "--command must be a single line on Windows");
    return { command: cmdCommand(given), isVerbatim: true };
  }
  // Unlike on POSIX systems, echo exists only inside the shell, and it is the first command that users try.
  const isEcho = given[0] === "echo" && findExecutable("echo", process.env) === undefined;
  const path = isEcho ? "echo" : locate(given[0] ?? "");
  const command = given.with(0, path);
  if (!isEcho && !isBatchFile(path)) return { command, isVerbatim: false };
  // Running a shim's script directly avoids the limits of cmd.exe.
  const script = isEcho ? undefined : nodeScriptOfShim(readFileSync(path, "utf8"));
  if (script !== undefined) {
    const node = findExecutable(join(path, "../node.exe"), {}) ?? findExecutable("node.exe", process.env);
    return {
      command: [node?.path ?? process.execPath, join(path, "..", script), ...given.slice(1)],
      isVerbatim: false,
    };
  }
  const problem = batchProblem(command);
  if (problem === undefined) return { command: cmdCommand(cmdLine(command)), isVerbatim: true };
  const advice = "Run the underlying program directly, or pass the value in an environment variable.";
  throw new Failure(EXIT.usage, `a command that runs in cmd.exe, such as a batch file, ${problem}. ${advice}`);
}

function locate(name: string, environment: NodeJS.ProcessEnv = process.env): string {
  if (name === "") throw new Failure(EXIT.notFound, "COMMAND must not be empty");
  const shown = redactArgument(name);
  const found = findExecutable(name, environment);
  if (found?.problem !== undefined) throw new Failure(EXIT.cannotExecute, `cannot execute ${shown}: ${found.problem}`);
  if (found !== undefined) return found.path;
  if (isPath(name)) throw new Failure(EXIT.notFound, `${shown}: no such file`);
  const where = `not found in PATH (${environment["PATH"] ?? DEFAULT_PATH})`;
  throw new Failure(EXIT.notFound, `${shown}: ${where}. Use -c for a shell line or built-in.`);
}
