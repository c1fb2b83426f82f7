/**
 * Finds the violations of a run: guarantees that the history checker reports as broken, and counts above the scenario's
 * limits.
 */
import { checkHistory, type HistoryEvent } from "../engine-kit/history/index.ts";
import type { Message, Run, Violation } from "./run.ts";

/** A request that is granted within this time has found the lock free. */
const IMMEDIATE_MS = 25;

/** Limits that apply in addition to mutual exclusion. */
export interface Limits {
  /** How long the lock may be free while a client waits for it. */
  readonly freeMs?: number;
  /** How many times per second a waiting client may poll. */
  readonly pollsPerSecond?: number;
  /** How many clients may be woken by one release. */
  readonly woken?: number;
}

export function judge(
  history: readonly HistoryEvent[],
  messages: readonly Message[],
  limits: Limits,
): Pick<Run, "violations" | "measures"> {
  const passesOn = limits.freeMs === undefined ? {} : { passesOnWithinMs: limits.freeMs };
  const violations = checkHistory(history, { complete: true, ...passesOn }).violations.map(
    ({ promise, text, fromMs, toMs }): Violation => ({ promise, text, fromMs, toMs }),
  );
  const measures = {
    freeMs: longestFreeMs(history),
    ...waitingCommands(history, messages),
    ...woken(history, messages),
  };
  const [fromMs, toMs] = [history[0]?.atMs ?? 0, history.at(-1)?.atMs ?? 0];
  const { pollsPerSecond, woken: most } = measures;
  if (pollsPerSecond > (limits.pollsPerSecond ?? Infinity))
    violations.push({
      promise: "load",
      text: `a waiting client polls ${pollsPerSecond} times a second`,
      fromMs,
      toMs,
    });
  if (most > (limits.woken ?? Infinity))
    violations.push({ promise: "herd", text: `one release wakes ${most} clients`, fromMs, toMs });
  return { violations, measures };
}

/** With no tolerance, the checker reports every interval in which the lock is free and has a waiter. */
function longestFreeMs(history: readonly HistoryEvent[]): number {
  const free = checkHistory(history, { passesOnWithinMs: 0 }).violations.filter(({ promise }) => promise === "L1");
  return Math.round(Math.max(0, ...free.map(({ fromMs, toMs }) => toMs - fromMs)));
}

/**
 * The first command of each wait is the request itself. A poll that finds the lock free sends further commands, so only
 * the most frequent one counts as a poll.
 */
function waitingCommands(
  history: readonly HistoryEvent[],
  messages: readonly Message[],
): { commands: number; pollsPerSecond: number } {
  const endMs = history.at(-1)?.atMs ?? 0;
  let commands = 0;
  let polls = 0;
  let waitedMs = 0;
  for (const asked of history) {
    if (asked.kind !== "requested") continue;
    const end = history.find(
      (event) =>
        ((event.kind === "granted" || event.kind === "refused") && event.id === asked.id) ||
        (event.kind === "killed" && event.victim === asked.process && event.atMs > asked.atMs),
    );
    const untilMs = end?.atMs ?? endMs;
    const sent = messages.filter(
      ({ from, sentMs }) => from === asked.process && sentMs >= asked.atMs && sentMs < untilMs,
    );
    const later = sent.slice(1);
    commands += later.length;
    const repeated = [...Map.groupBy(later, ({ text }) => text).values()].map(({ length }) => length);
    if (untilMs - asked.atMs > IMMEDIATE_MS) polls += Math.max(0, ...repeated);
    waitedMs += untilMs - asked.atMs;
  }
  return { commands, pollsPerSecond: Math.round((polls / Math.max(waitedMs, 1_000)) * 10_000) / 10 };
}

/** The maximum number of clients woken between two releases, excluding the one that released. */
function woken(history: readonly HistoryEvent[], messages: readonly Message[]): { woken: number } {
  const releases = history.filter(({ kind }) => kind === "releasing");
  const counts = releases.map(({ atMs, process }, index) => {
    const toMs = releases[index + 1]?.atMs ?? Infinity;
    const told = messages.filter(
      ({ text, to, sentMs }) => text === "wake-up" && to !== process && sentMs >= atMs && sentMs < toMs,
    );
    return new Set(told.map(({ to }) => to)).size;
  });
  return { woken: Math.max(0, ...counts) };
}
