/**
 * Tells Ctrl-C and Ctrl-\ from `kill -INT` and `kill -QUIT`. In the foreground the terminal sends the first two to COMMAND as
 * well. Passed on they would arrive twice, and many programs take a second Ctrl-C for "end at once, without cleaning up". What
 * `kill` sends to holdfast alone has to be passed on. The system does not say who sent a signal, but the terminal sends its
 * signals to the whole process group. So a small process in this group reports what it gets.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { readFileSync } from "node:fs";
import { systemClock } from "../../../runtime/clock.ts";

const SHELL = "/bin/sh";
/** How long to wait for the report. */
const REPORT_MS = 200;

export type KeyboardSignal = "SIGINT" | "SIGQUIT";

export class Keyboard {
  readonly #child: ChildProcess;
  /** How many of each were reported since `sent` was last asked. */
  readonly #reported: Record<KeyboardSignal, number> = { SIGINT: 0, SIGQUIT: 0 };

  constructor() {
    const script = readFileSync(new URL("./keyboard.sh", import.meta.url), "utf8");
    this.#child = spawn(SHELL, ["-c", script, "keyboard"], { stdio: ["pipe", "pipe", "ignore"] });
    this.#child.once("error", () => {}); // not started: every signal is passed on
    this.#child.stdin?.on("error", () => {});
    this.#child.stdout?.setEncoding("utf8").on("data", (text: string) => {
      this.#reported.SIGINT += text.split("INT").length - 1;
      this.#reported.SIGQUIT += text.split("QUIT").length - 1;
    });
    this.#child.unref();
  }

  /** Whether a signal that has just come was sent by the keyboard. */
  async sent(signal: KeyboardSignal): Promise<boolean> {
    const until = systemClock.monotonicMs() + REPORT_MS;
    while (this.#reported[signal] === 0 && systemClock.monotonicMs() < until) {
      await new Promise((done) => setTimeout(done, 10));
    }
    const fromKeyboard = this.#reported[signal] > 0;
    this.#reported[signal] = 0;
    return fromKeyboard;
  }

  close(): void {
    this.#child.kill("SIGKILL");
  }
}
