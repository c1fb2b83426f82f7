/** A child process that answers each line of input with a line of JSON. */
import { spawn, spawnSync } from "node:child_process";
import { cpus } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { killAtExit } from "../servers/exit-cleanup.ts";

export interface Program {
  readonly pid: number;
  ask<T>(...words: (string | number)[]): Promise<T>;
  stop(): void;
}

export function nodeCommand(file: string, ...args: string[]): string[] {
  return [process.execPath, "--no-warnings", "--expose-gc", join(import.meta.dirname, file), ...args];
}

export function startProgram([command = "", ...args]: readonly string[]): Program {
  const child = spawn(command, args, { stdio: ["pipe", "pipe", "inherit"] });
  child.once("exit", killAtExit(child));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    pid: child.pid ?? 0,
    async ask<T>(...words: (string | number)[]) {
      child.stdin.write(`${words.join(" ")}\n`);
      const line = await lines.next();
      if (line.done === true) throw new Error(`${args.at(-1)} exited`);
      return JSON.parse(line.value) as T;
    },
    stop: () => void child.kill("SIGKILL"),
  };
}

/** Loopback results are bimodal unless client and server stay on different cores. Does nothing without `taskset`. */
export function pin(pid: number, side: "server" | "client"): void {
  spawnSync("taskset", ["-a", "-c", "-p", String(side === "server" ? 0 : cpus().length - 1), String(pid)]);
}
