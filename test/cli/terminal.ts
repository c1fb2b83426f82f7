/** An interactive shell with job control on its own terminal, created by script(1) of util-linux. */
import { spawn } from "node:child_process";
import { setTimeout } from "node:timers/promises";
import { requireFacility } from "../../servers/facilities.ts";
import { findProgram } from "../../servers/programs.ts";
import { UnavailableError } from "../../servers/unavailable.ts";
import { cleanEnvironment, MAIN, Running } from "./command-line.ts";

/** The shell command that starts the CLI. */
export const HOLDFAST = `'${process.execPath}' '${MAIN}'`;

export function requireScript(): void {
  requireFacility("linux");
  if (findProgram("script") === undefined) throw new UnavailableError("script(1)", "Install util-linux.");
}

export class Terminal extends Running {
  constructor(env: Record<string, string> = {}) {
    requireScript();
    const shell = "bash --norc --noprofile -i";
    super(
      spawn("script", ["-q", "-e", "-c", shell, "/dev/null"], {
        stdio: ["pipe", "pipe", "pipe"],
        env: cleanEnvironment({ PS1: "$ ", TERM: "dumb", HISTFILE: "/dev/null", ...env }),
      }),
    );
    this.child.stdin?.on("error", () => {});
  }

  /** Types a line. */
  line(text: string): void {
    this.child.stdin?.write(`${text}\n`);
  }

  /** Presses Ctrl and a key. */
  control(key: "C" | "Z" | "\\"): void {
    this.child.stdin?.write(String.fromCharCode(key.charCodeAt(0) & 0x1f));
  }

  async leave(): Promise<void> {
    this.line("exit");
    await Promise.race([this.finished, setTimeout(5_000, undefined, { ref: false })]);
    this.child.kill("SIGKILL");
  }
}
