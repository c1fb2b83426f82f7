/** The options of `closeOnSignal` and their validation. */
import { between, checkFinish, checkObject, type CloseOptions, describe, MAX_TTL_MS } from "../options.ts";

export interface CloseOnSignalOptions extends CloseOptions {
  /**
   * The signals that start the shutdown. Default: SIGTERM and SIGINT, which a list replaces. Add SIGUSR2 for nodemon, and
   * SIGHUP for a terminal that is closed. A signal that the platform lacks is ignored. If several lock managers close on
   * signals, a signal in any of their lists closes all of them.
   */
  signals?: readonly ("SIGTERM" | "SIGINT" | "SIGHUP" | "SIGUSR2" | "SIGQUIT" | "SIGBREAK")[] | undefined;
  /**
   * Stops the application's own work, as Fastify's `() => app.close()` does. Schedules and elections are told to end
   * first. Until it settles, every lock manager that closes on the signal still grants locks. Up to 4,000 ms of its time
   * count against the default `finishMs`.
   */
  beforeClose?: (() => unknown) | undefined;
  /** Runs when those managers have closed, before the process ends. Close database pools and clients here. */
  afterClose?: (() => unknown) | undefined;
  /**
   * How long each of the two hooks is awaited, in milliseconds. If one takes longer or rejects, the shutdown continues
   * with the warning HOLDFAST_SHUTDOWN_HOOK. Default: 4,000. Maximum: 86,400,000.
   */
  hookTimeoutMs?: number | undefined;
}

export const DEFAULT_HOOK_TIMEOUT_MS = 4_000;
/** The signals that request termination and can be caught. Node reserves SIGUSR1 for its debugger. */
const SHUTDOWN_SIGNALS = ["SIGTERM", "SIGINT", "SIGHUP", "SIGUSR2", "SIGQUIT", "SIGBREAK"];

export interface ResolvedCloseOnSignal {
  readonly finishMs: number | undefined;
  readonly signals: readonly NodeJS.Signals[];
  readonly beforeClose: (() => unknown) | undefined;
  readonly afterClose: (() => unknown) | undefined;
  readonly hookTimeoutMs: number;
}

export function checkCloseOnSignal(options: CloseOnSignalOptions): ResolvedCloseOnSignal {
  checkObject(options, ["finishMs", "signals", "beforeClose", "afterClose", "hookTimeoutMs"]);
  const { finishMs, signals = ["SIGTERM", "SIGINT"] } = options ?? {};
  const { beforeClose, afterClose, hookTimeoutMs = DEFAULT_HOOK_TIMEOUT_MS } = options ?? {};
  for (const [option, hook] of Object.entries({ beforeClose, afterClose })) {
    if (hook === undefined || typeof hook === "function") continue;
    throw new TypeError(`${option} must be a function, such as () => app.close(); received ${describe(hook)}`);
  }
  if (!Array.isArray(signals)) {
    throw new TypeError(`signals must be an array, such as ["SIGTERM", "SIGINT"]; received ${describe(signals)}`);
  }
  if (signals.length === 0) throw new RangeError("signals must not be empty. Omit it for SIGTERM and SIGINT.");
  for (const signal of signals) {
    if (SHUTDOWN_SIGNALS.includes(signal)) continue;
    const received = typeof signal === "string" ? JSON.stringify(signal.slice(0, 40)) : describe(signal);
    throw new RangeError(`signals may contain only ${SHUTDOWN_SIGNALS.join(", ")}; received ${received}`);
  }
  return {
    finishMs: checkFinish({ finishMs }),
    signals: [...signals],
    beforeClose,
    afterClose,
    hookTimeoutMs: between("hookTimeoutMs", hookTimeoutMs, 0, MAX_TTL_MS),
  };
}
