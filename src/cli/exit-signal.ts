/**
 * Ends the process by the signal that stopped it. A shell continues its script after a child that merely exits with
 * 130, and systemd regards exit code 143 as a failure.
 */
import { constants } from "node:os";
import { EXIT } from "./exit-codes.ts";

/** SIGQUIT is excluded, because a core dump of this process could overwrite that of COMMAND. */
const RAISED = new Set<NodeJS.Signals>(["SIGHUP", "SIGINT", "SIGTERM"]);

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

/** Whether `exitCode` is that of a signal which this process would raise again, but has not received. */
export function lacksSignalBehind(exitCode: number): boolean {
  return [...RAISED].some((signal) => exitCodeOfSignal(signal) === exitCode) && !received.has(exitCode);
}

export function exitProcess(exitCode: number): never {
  const signal = signalBehind(exitCode);
  if (signal !== undefined && process.platform !== "win32") {
    // Raised after the other exit listeners. The first process of a container ignores it, and exits with the code.
    process.once("exit", () => process.removeAllListeners(signal).kill(process.pid, signal));
  }
  process.exit(exitCode);
}
