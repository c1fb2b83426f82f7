/**
 * Ends the process by the signal that stopped it. A shell continues its script after a child that merely exits with
 * 130, and systemd regards exit code 143 as a failure.
 */
import { constants } from "node:os";
import { setImmediate, setTimeout as pause } from "node:timers/promises";
import { EXIT } from "./exit-codes.ts";

/** SIGQUIT is excluded, because a core dump of this process could overwrite that of COMMAND. */
const RAISED = new Set<NodeJS.Signals>(["SIGHUP", "SIGINT", "SIGTERM"]);
/** How long to wait for a signal that may have ended COMMAND. On a busy machine it is late by a few milliseconds. */
const LATE_SIGNAL_MS = 250;
const POLL_MS = 20;

const received = new Map<number, NodeJS.Signals>();

/** The exit code that a shell reports for a process that `signal` has ended. */
export function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return EXIT.signal + constants.signals[signal];
}

/** Records that this process has received `signal`, and has passed it to COMMAND as `passedAs`. */
export function noteSignal(signal: NodeJS.Signals, passedAs: NodeJS.Signals = signal): void {
  if (RAISED.has(signal)) received.set(exitCodeOfSignal(passedAs), signal);
}

/** The received signal that explains `exitCode`, if any. */
export function signalBehind(exitCode: number): NodeJS.Signals | undefined {
  return received.get(exitCode);
}

/**
 * Waits briefly for a signal that would explain `exitCode`. Ctrl-C reaches both processes, and Node may report COMMAND's
 * exit first: the kernel can hand the signal to another thread, which reports it only when it is next scheduled.
 */
export async function awaitLateSignal(exitCode: number): Promise<void> {
  // Two turns of the event loop include a poll for signals.
  for (let turn = 0; turn < 2; turn++) await setImmediate();
  if (![...RAISED].map(exitCodeOfSignal).includes(exitCode)) return;
  for (let waitedMs = 0; waitedMs < LATE_SIGNAL_MS && !received.has(exitCode); waitedMs += POLL_MS)
    await pause(POLL_MS);
}

export function exitProcess(exitCode: number): never {
  const signal = signalBehind(exitCode);
  if (signal !== undefined && process.platform !== "win32") {
    // Raised after the other exit listeners. The first process of a container ignores it, and exits with the code.
    process.once("exit", () => process.removeAllListeners(signal).kill(process.pid, signal));
  }
  process.exit(exitCode);
}
