/** `holdfast run`: COMMAND runs while NAME is held. */
import { hostname } from "node:os";
import { isatty } from "node:tty";
import { Backoff } from "../runtime/backoff.ts";
import { systemClock } from "../runtime/clock.ts";
import { EngineUnavailableError, LockLostError } from "../runtime/errors.ts";
import type { AcquireOptions, LockManager } from "../index.ts";
import type { Arguments } from "./arguments.ts";
import { describeMs } from "./duration.ts";
import { Failure } from "./exit-codes.ts";
import { recordRun } from "./last-runs.ts";
import { leaveStderrAlone, say } from "./report.ts";
import { EndedEarly, endOf, lostFailure } from "./run/command-end.ts";
import { checkExecutable } from "./run/executable.ts";
import { Watchdog } from "./run/posix/watchdog.ts";
import { checkNotHeld, HELD_VARIABLE, type HeldNames, readHeldNames, writeHeldNames } from "./run/held-names.ts";
import { type Holding, holdWhile } from "./run/holding.ts";
import { inheritedDescriptors } from "../platform/inherited-descriptors.ts";
import { launch, type Launched } from "./run/posix/launch.ts";
import { readRunOptions, type RunOptions } from "./run/options.ts";
import { Signals } from "./run/signals.ts";
import { Supervisor } from "./run/supervisor.ts";
import { busyOr, explainWait } from "./run/waiting.ts";
import { printable } from "./shell-words.ts";
import { chooseStore, scopeOf, type Store, withLocks } from "./store.ts";

/** Between two tries while the store cannot be used. */
const FIRST_RETRY_MS = 100;
const LONGEST_RETRY_MS = 2_000;
/** How long to try to release a lock that ends with this process anyway. */
const RELEASE_MS = 1_000;
const STDIN = 0;

/** What is known before anything is started. */
export interface Prepared {
  readonly options: RunOptions;
  readonly store: Store;
  /** What the runs around this one hold. */
  readonly outer: HeldNames;
  /** Open files of whoever started holdfast, for COMMAND. */
  readonly descriptors: readonly number[];
  /** This process ends with this run. */
  readonly isLast: boolean;
}

interface Run extends Prepared {
  readonly signals: Signals;
  readonly launched: Launched;
  readonly watchdog: Watchdog;
}

/** Resolves to the exit code. Errors: `Failure` and those of the library. */
export async function run(given: Arguments): Promise<number> {
  const prepared = prepareRun(given);
  return await runOnce(prepared, new Signals(prepared.options.foreground));
}

/** Errors: `Failure`. */
export function prepareRun(given: Arguments): Prepared {
  const options = readRunOptions(given, isatty(STDIN));
  const outer = readHeldNames(process.env[HELD_VARIABLE]);
  for (const name of [options.name, ...options.also]) checkNotHeld(outer, name);
  checkExecutable(options.command[0] ?? "", process.env["PATH"]);
  return {
    options,
    store: chooseStore(given, process.env),
    outer,
    descriptors: inheritedDescriptors(),
    isLast: given.command.name === "run",
  };
}

/** Waits for the lock and runs COMMAND. Resolves to the exit code. */
export async function runOnce(prepared: Prepared, signals: Signals): Promise<number> {
  leaveStderrAlone();
  const { options, descriptors } = prepared;
  const launched = await launch({ ...options, descriptors });
  let watchdog: Watchdog | undefined;
  try {
    watchdog = await Watchdog.start({ ...options, pid: launched.pid });
    return await tryUntilStoreWorks({ ...prepared, signals, launched, watchdog });
  } finally {
    launched.cancel();
    watchdog?.dismiss();
  }
}

/** `--store-wait`. Never tries again once COMMAND has begun: it must not run twice. */
async function tryUntilStoreWorks(run: Run): Promise<number> {
  const { options, signals, launched } = run;
  const untilMs = systemClock.monotonicMs() + options.storeWaitMs;
  const backoff = new Backoff(systemClock, FIRST_RETRY_MS, LONGEST_RETRY_MS);
  for (let tries = 1; ; tries++) {
    try {
      return await runLocked(run);
    } catch (error) {
      const leftMs = untilMs - systemClock.monotonicMs();
      if (!(error instanceof EngineUnavailableError) || launched.hasBegun || leftMs <= 0) throw error;
      if (tries === 1 && !options.quiet) {
        say(`${error.message}; trying again for ${describeMs(options.storeWaitMs)} (--store-wait)`);
      }
      await signals.pause(Math.min(backoff.next(), leftMs));
    }
  }
}

async function runLocked(run: Run): Promise<number> {
  const { options, store, launched } = run;
  // What --at-least keeps taken must be on the disk before this process ends.
  const endsWithProcess = run.isLast && options.atLeastMs === 0;
  const embedded = { guardedPid: launched.pid, endsWithProcess };
  return await withLocks(store, async (locks) => await runHolding(locks, run), embedded);
}

async function runHolding(locks: LockManager, run: Run): Promise<number> {
  const { options, store, signals } = run;
  try {
    const stopExplaining = explainWait(locks, options, store);
    const end = await holdWhile(locks, options, requestOptions(run), async (holding) => {
      stopExplaining();
      return await runCommand(holding, run);
    });
    if (options.verbose) say(`released ${printable(options.name)}`);
    if (end instanceof Failure) throw end;
    return end;
  } catch (error) {
    signals.throwIfEnded();
    if (error instanceof EndedEarly) return error.exitCode();
    if (error instanceof LockLostError) throw lostFailure(error);
    throw await busyOr(error, locks, options, store);
  }
}

/** Resolves to the exit code, or to why COMMAND was stopped. */
async function runCommand(holding: Holding, run: Run): Promise<number | Failure> {
  const { options, store, signals, launched, watchdog } = run;
  if (options.verbose) say(`holds ${printable(options.name)}, token ${holding.token}${scopeOf(store)}`);
  const supervisor = new Supervisor(holding, launched, watchdog, options);
  signals.passTo(launched, supervisor);
  const beganMs = Date.now();
  const outcome = await supervisor.run(writeHeldNames(run.outer, holding.tokens));
  const loss: unknown = holding.signal.reason;
  const end = loss instanceof LockLostError ? lostFailure(loss) : endOf(outcome, options);
  const exitCode = end instanceof Failure ? end.exitCode : end;
  recordRun(store, { name: options.name, token: String(holding.token), beganMs, endedMs: Date.now(), exitCode });
  const exitNow = (): never => {
    if (end instanceof Failure) say(end.message);
    process.exit(exitCode);
  };
  // Only the release is left. A signal ends the wait for it. With SQLite the end of this process releases the lock as well, so
  // holdfast does not wait long for a file that cannot be written (a full disk).
  signals.exitWith(exitNow, store.isEmbedded ? RELEASE_MS : undefined);
  return end;
}

function requestOptions({ options, signals, launched }: Run): AcquireOptions {
  const { shared, waitMs, ttlMs, atLeastMs, killAfterMs, slackMs } = options;
  const endedEarly = new AbortController();
  void launched.ended.then((ended) => endedEarly.abort(new EndedEarly(ended)));
  return {
    mode: shared ? "shared" : "exclusive",
    waitMs,
    ttlMs,
    // COMMAND's process id rather than that of holdfast: COMMAND is what people look for, and may outlive holdfast.
    label: `${process.env["HOLDFAST_LABEL"] || hostname()}:${launched.pid}`,
    minHoldMs: atLeastMs,
    // Time for TERM and KILL before the lease ends. It begins a little before the watchdog would act.
    graceMs: killAfterMs + 2 * slackMs,
    signal: AbortSignal.any([signals.waiting, endedEarly.signal]),
  };
}
