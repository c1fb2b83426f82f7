/** The POSIX launcher: a shell that waits for the lock and then becomes the command. */
import { spawn, type StdioOptions } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Writable } from "node:stream";
import { ProcessSession, ProcessTree } from "../../../platform/process-tree.ts";
import { HELD_VARIABLE } from "../held-names.ts";
import { type Ended, type Launched, type LaunchOptions, notStarted } from "../launched.ts";
import { launcherEnvironment } from "./environment.ts";
import { ShellWatchdog } from "./watchdog.ts";

const FIRST_FREE_DESCRIPTOR = 3;
/** Most shells can only redirect single-digit descriptors. */
const MAX_SH_DESCRIPTOR = 9;

/** Rejects with `Failure`. */
export async function launchPosix(options: LaunchOptions): Promise<Launched> {
  const { command, variables, foreground, descriptors } = options;
  const script = readFileSync(new URL("./wait-for-lock.sh", import.meta.url), "utf8");
  let channel = FIRST_FREE_DESCRIPTOR;
  while (descriptors.includes(channel)) channel++;
  const shell = channel > MAX_SH_DESCRIPTOR ? "bash" : "/bin/sh";
  const child = spawn(shell, ["-c", script, "holdfast", String(channel), ...command], {
    argv0: "sh", // under its own name, bash reads ~/.bashrc when standard input is a socket
    stdio: stdioOf(channel, descriptors),
    detached: !foreground, // a new session and process group
    env: { ...launcherEnvironment(process.env), ...variables },
  });
  const { pid } = child;
  if (pid === undefined) return await notStarted(child, shell);
  const toShell = child.stdio[channel] as Writable;
  toShell.on("error", () => {}); // EPIPE: the shell has exited, which `ended` reports
  let hasBegun = false;
  const cancel = (): void => {
    if (hasBegun) return;
    toShell.destroy();
    child.kill("SIGKILL");
  };
  const ended = new Promise<Ended>((resolve) => child.once("exit", (code, signal) => resolve({ code, signal })));
  const watchdog = await ShellWatchdog.start({ ...options, pid }).catch((error: unknown) => {
    cancel();
    throw error;
  });
  const tree = foreground ? new ProcessTree(pid, (processes) => watchdog.remember(processes)) : undefined;
  return {
    pid,
    processes: tree ?? new ProcessSession(pid),
    ended,
    watchdog,
    get hasBegun() {
      return hasBegun;
    },
    begin(token, held) {
      hasBegun = true;
      tree?.includeInheritors(`${HELD_VARIABLE}=${held}`);
      toShell.end(`${token}\n${held}\n`);
    },
    cancel,
  };
}

function stdioOf(channel: number, descriptors: readonly number[]): StdioOptions {
  const count = Math.max(channel, ...descriptors) + 1;
  return Array.from({ length: count }, (_, number) => {
    if (number === channel) return "pipe";
    if (number < FIRST_FREE_DESCRIPTOR) return "inherit";
    return descriptors.includes(number) ? number : "ignore";
  });
}
