/** The options of `holdfast run`: read, checked against each other, with their defaults. */
import { nameProblem } from "../../core/contract/name.ts";
import { type Arguments, readName, UsageError } from "../arguments.ts";
import { describeMs } from "../duration.ts";
import { EXIT } from "../exit-codes.ts";

export interface RunOptions {
  readonly name: string;
  readonly command: readonly string[];
  readonly shared: boolean;
  /** Absent: one at a time. */
  readonly permits: number | undefined;
  /** Further names, held all or none. */
  readonly also: readonly string[];
  /** Absent: for ever. 0: do not wait. */
  readonly waitMs: number | undefined;
  readonly busyCode: number;
  /** How long to keep trying while the store cannot be used. */
  readonly storeWaitMs: number;
  readonly ttlMs: number;
  readonly atLeastMs: number;
  readonly maxHoldMs: number | undefined;
  readonly killAfterMs: number;
  /** How long before the end of the lease COMMAND has to be gone. */
  readonly slackMs: number;
  /** Stay in the terminal's process group. */
  readonly foreground: boolean;
  /** Say nothing when NAME is busy. */
  readonly quietWhenBusy: boolean;
  readonly quiet: boolean;
  readonly verbose: boolean;
}

const DEFAULT_TTL_MS = 30_000;
const SHORTEST_TTL_MS = 100;
const LONGEST_TTL_MS = 86_400_000;
const MOST_PERMITS = 1_000_000;
const DEFAULT_KILL_AFTER_MS = 5_000;
/** `slackMs`: a share of the lease, within bounds. */
const SLACK_SHARE = 0.02;
const SHORTEST_SLACK_MS = 5;
const LONGEST_SLACK_MS = 250;
const SHELL = "/bin/sh";

/** Errors: `UsageError`. */
export function readRunOptions(given: Arguments, stdinIsTerminal: boolean): RunOptions {
  const name = readName(given, 1);
  const command = readCommand(given);
  const ttlMs = given.time("ttl") ?? DEFAULT_TTL_MS;
  if (ttlMs < SHORTEST_TTL_MS || ttlMs > LONGEST_TTL_MS) throw given.wrong("ttl", "goes from 100ms to 24h");
  const slackMs = Math.min(LONGEST_SLACK_MS, Math.max(SHORTEST_SLACK_MS, ttlMs * SLACK_SHARE));
  return {
    name,
    command,
    shared: given.has("shared"),
    permits: readPermits(given),
    also: readAlso(given),
    ttlMs,
    storeWaitMs: given.time("store-wait") ?? 0,
    maxHoldMs: readMaxHold(given),
    killAfterMs: readKillAfter(given, ttlMs, slackMs),
    slackMs,
    foreground: given.has("foreground") || stdinIsTerminal,
    quiet: given.has("quiet"),
    verbose: given.has("verbose"),
    ...(given.has("once") ? readOnce(given) : readWait(given)),
  };
}

type WaitOptions = Pick<RunOptions, "waitMs" | "busyCode" | "quietWhenBusy" | "atLeastMs">;

/**
 * `--once TIME`, for cron on many machines: one runs COMMAND, and NAME stays taken for TIME, so that the others find it busy
 * and end quietly with 0. The same as `--no-wait --at-least TIME --busy-code 0`.
 */
function readOnce(given: Arguments): WaitOptions {
  if (given.has("wait")) throw new UsageError("--once does not wait: leave out --wait");
  if (given.has("at-least")) throw new UsageError("--once TIME stands for --at-least TIME too");
  const quietWhenBusy = !given.has("verbose");
  return { waitMs: 0, busyCode: readBusyCode(given, EXIT.ok), quietWhenBusy, atLeastMs: readHold(given, "once") };
}

function readWait(given: Arguments): WaitOptions {
  const noWait = given.has("no-wait");
  if (noWait && given.has("wait")) throw new UsageError("--no-wait and --wait exclude each other");
  return {
    waitMs: noWait ? 0 : given.time("wait"),
    busyCode: readBusyCode(given, EXIT.busy),
    quietWhenBusy: given.has("quiet"),
    atLeastMs: readHold(given, "at-least"),
  };
}

/** How long NAME stays taken at least. */
function readHold(given: Arguments, option: "once" | "at-least"): number {
  const ms = given.time(option) ?? 0;
  if (ms > LONGEST_TTL_MS) throw given.wrong(option, "is at most 24h");
  return ms;
}

function readCommand(given: Arguments): readonly string[] {
  const line = given.text("command");
  if (line !== undefined) {
    if (given.rest !== undefined) throw new UsageError("give either -c 'SHELL LINE' or -- COMMAND, not both");
    return [SHELL, "-c", line];
  }
  if (given.rest === undefined || given.rest.length === 0) {
    const before = given.rest === undefined ? given.words : given.words.slice(0, given.words.indexOf("--"));
    throw new UsageError("COMMAND is missing", [given.command.name, ...before, "--", "COMMAND"]);
  }
  return given.rest;
}

function readPermits(given: Arguments): number | undefined {
  const text = given.text("permits");
  if (text === undefined) return undefined;
  const permits = Number(text);
  if (!/^\d+$/.test(text) || permits < 1 || permits > MOST_PERMITS) {
    throw given.wrong("permits", `is a number from 1 to ${MOST_PERMITS}`);
  }
  if (given.has("shared")) throw new UsageError("--permits and --shared exclude each other: --shared has no limit");
  if (given.has("also")) throw new UsageError("--permits and --also exclude each other");
  return permits;
}

function readAlso(given: Arguments): readonly string[] {
  const names = given.texts("also");
  for (const name of names) {
    const problem = nameProblem(name);
    if (problem !== undefined) throw given.wrong("also", problem);
  }
  return names;
}

function readBusyCode(given: Arguments, otherwise: number): number {
  const text = given.text("busy-code");
  if (text === undefined) return otherwise;
  if (!/^\d{1,3}$/.test(text) || Number(text) > 255)
    throw given.wrong("busy-code", `${text} is no exit code: those go from 0 to 255`);
  return Number(text);
}

function readMaxHold(given: Arguments): number | undefined {
  const maxHoldMs = given.time("max-hold");
  if (maxHoldMs === 0) throw given.wrong("max-hold", "must be more than 0");
  return maxHoldMs;
}

/** By default 5 s, or half of a shorter lease. */
function readKillAfter(given: Arguments, ttlMs: number, slackMs: number): number {
  const killAfterMs = given.time("kill-after") ?? Math.min(DEFAULT_KILL_AFTER_MS, ttlMs / 2);
  if (killAfterMs > ttlMs / 2) {
    const limit = `is at most half of --ttl (${describeMs(ttlMs / 2)}): the other half is for renewing the lease`;
    throw given.wrong("kill-after", limit);
  }
  // Holdfast stops COMMAND a little before the watchdog would, and COMMAND is gone a little before the lease ends.
  return Math.min(killAfterMs, ttlMs / 2 - 2 * slackMs);
}
