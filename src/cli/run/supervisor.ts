/** Supervises COMMAND: stops it before the lease expires, and leaves none of its processes running after a stop. */
import { setTimeout as pause } from "node:timers/promises";
import { MAX_TIMER_MS, systemClock } from "../../runtime/clock.ts";
import { LockLostError } from "../../runtime/errors.ts";
import { awaitLateSignal, signalBehind } from "../exit-signal.ts";
import type { Holding } from "./holding.ts";
import { exitCodeOfCommand, type Ended, type Launched } from "./launched.ts";
import type { RunOptions } from "./options.ts";
import type { SignalListener } from "./signals.ts";

/** The polling interval while COMMAND is being terminated. */
const POLL_MS = 20;
/** How long to wait after SIGKILL. A process that is still listed then is an unreaped zombie. */
const AFTER_KILL_MS = 1_000;
/** A deadline that moves by less than this was not renewed: the clocks were only read at different times. */
const MIN_EXTENSION_MS = 5;

export type Outcome = Ended & {
  readonly maxHoldReached: boolean;
  /** The watchdog terminated COMMAND while this process was paused or blocked. */
  readonly stoppedByWatchdog: boolean;
};

export class Supervisor implements SignalListener {
  readonly #lock: Holding["lock"];
  readonly #launched: Launched;
  readonly #options: RunOptions;
  #leaseTimer: NodeJS.Timeout | undefined;
  #maxHoldTimer: NodeJS.Timeout | undefined;
  #stopping: Promise<void> | undefined;
  #maxHoldReached = false;
  #endRequested = false;
  #watchdogKnowsUntilMs = 0;

  constructor(lock: Holding["lock"], launched: Launched, options: RunOptions) {
    this.#lock = lock;
    this.#launched = launched;
    this.#options = options;
  }

  /** Starts COMMAND. Resolves when it exits or, after a stop or a signal, when all of its processes have exited. */
  async run(token: bigint, held: string): Promise<Outcome> {
    const { signal } = this.#lock;
    signal.throwIfAborted();
    const onLoss = (): void => void this.#stop();
    signal.addEventListener("abort", onLoss);
    this.#watchLease();
    this.#watchMaxHold();
    this.#launched.begin(token, held);
    const ended = await this.#launched.ended;
    const stoppedByWatchdog = this.#launched.watchdog.hasActed && this.#stopping === undefined;
    signal.removeEventListener("abort", onLoss);
    // Background processes survive a normal exit, because daemons are started that way.
    if (this.#stopping !== undefined || this.#endRequested || stoppedByWatchdog || ended.signal !== null)
      await this.#stop();
    clearTimeout(this.#maxHoldTimer);
    // COMMAND may also have trapped a signal that this process receives too.
    const exitCode = exitCodeOfCommand(ended);
    if (exitCode !== 0) await awaitLateSignal(exitCode);
    if (this.#endRequested || signalBehind(exitCode) !== undefined) await this.#stop();
    clearInterval(this.#leaseTimer);
    this.#launched.watchdog.dismiss();
    return { ...ended, maxHoldReached: this.#maxHoldReached, stoppedByWatchdog };
  }

  endRequested(): void {
    this.#endRequested = true;
  }

  /** COMMAND stays stopped until the engine has confirmed the lease. */
  async continued(): Promise<void> {
    await this.#lock.renew().catch(() => {}); // without confirmation, the remaining lease decides
    if (this.#lock.isHeld()) {
      this.#updateWatchdog();
      this.#launched.processes.signal("SIGCONT");
    } else {
      this.#launched.processes.signal("SIGKILL");
    }
  }

  #watchLease(): void {
    this.#updateWatchdog();
    // A renewal that succeeds at the last moment must still reach the watchdog before its countdown ends.
    this.#leaseTimer = setInterval(() => this.#updateWatchdog(), this.#options.headStartMs / 2);
  }

  #updateWatchdog(): void {
    const remainingMs = this.#lock.remainingMs();
    const untilMs = systemClock.monotonicMs() + remainingMs;
    const changeMs = untilMs - this.#watchdogKnowsUntilMs;
    // ZooKeeper can shorten a session. An eviction or a jump of the wall clock leaves the countdown as it is.
    const isShortened = changeMs < -this.#options.headStartMs && this.#lock.isHeld();
    if (changeMs < MIN_EXTENSION_MS && !isShortened) return;
    this.#watchdogKnowsUntilMs = untilMs;
    this.#launched.watchdog.setRemainingLease(remainingMs);
  }

  #watchMaxHold(): void {
    const { maxHoldMs } = this.#options;
    if (maxHoldMs === undefined) return;
    const endsMs = systemClock.monotonicMs() + maxHoldMs;
    const checkDeadline = (): void => {
      const leftMs = endsMs - systemClock.monotonicMs();
      if (leftMs > 0) {
        this.#maxHoldTimer = setTimeout(checkDeadline, Math.min(leftMs, MAX_TIMER_MS));
      } else {
        this.#maxHoldReached = true;
        void this.#stop();
      }
    };
    checkDeadline();
  }

  /** Sends TERM to all of COMMAND's processes, then KILL. */
  #stop(): Promise<void> {
    this.#stopping ??= this.#terminate();
    return this.#stopping;
  }

  async #terminate(): Promise<void> {
    const { processes } = this.#launched;
    const killAtMs = systemClock.monotonicMs() + this.#options.killAfterMs;
    if (this.#untilKillMs(killAtMs) > 0) {
      processes.signal("SIGTERM");
      processes.signal("SIGCONT"); // a stopped process handles SIGTERM only after it resumes
    }
    while (this.#untilKillMs(killAtMs) > 0 && !processes.haveExited()) await pause(POLL_MS);
    const untilMs = systemClock.monotonicMs() + AFTER_KILL_MS;
    processes.signal("SIGKILL");
    while (systemClock.monotonicMs() < untilMs && !processes.haveExited()) {
      await pause(POLL_MS);
      // Repeated, because a process may start another group between the listing and the signal.
      processes.signal("SIGKILL");
    }
  }

  /** --kill-after, but never past the end of the lease. */
  #untilKillMs(killAtMs: number): number {
    const dueMs = killAtMs - systemClock.monotonicMs();
    const reason: unknown = this.#lock.signal.reason;
    // An evicted or stolen lock has no lease left, but COMMAND still gets time to clean up.
    if (reason instanceof LockLostError && (reason.reason === "evicted" || reason.reason === "stolen")) return dueMs;
    return Math.min(dueMs, this.#lock.remainingMs() - this.#options.slackMs);
  }
}
