/** Counts a process's sockets, timers and listeners, before the first lock and after the last. */
import { subscribe } from "node:diagnostics_channel";
import type { Socket } from "node:net";

const EVENTS = ["exit", "beforeExit", "SIGINT", "SIGTERM", "SIGHUP", "uncaughtException", "warning"] as const;

const MAX_TIMERS = 5_000;
/** Node's flag on a timer that has fired or was cleared. */
const OVER = "_destroyed";

type CountedTimer = NodeJS.Timeout & { readonly [OVER]: boolean };

class Census {
  readonly #sockets = new Set<Socket>();
  readonly #timers = new Map<CountedTimer, string>();
  #listeners = listeners();
  readonly #setTimeout = globalThis.setTimeout;

  /** Starts counting. */
  constructor() {
    subscribe("net.client.socket", (message) => {
      const { socket } = message as { socket: Socket };
      this.#sockets.add(socket);
      socket.once("close", () => this.#sockets.delete(socket));
    });
    this.#watchTimers();
  }

  /** Makes the present state the baseline. */
  reset(): void {
    this.#timers.clear();
    this.#listeners = listeners();
  }

  /** Waits without being counted. */
  pause(ms: number): Promise<void> {
    return new Promise((resolve) => this.#setTimeout(resolve, ms));
  }

  /** The resources that exist now but did not at the baseline. */
  left(): string[] {
    this.#forgetOver();
    const now = listeners();
    return [
      ...[...this.#sockets].map((socket) => `a socket to port ${socket.remotePort ?? "?"}, ${socket.readyState}`),
      ...[...this.#timers.values()].map((what) => `a timer: ${what}`),
      ...Object.keys(now)
        .filter((event) => (now[event] ?? 0) > (this.#listeners[event] ?? 0))
        .map((event) => `${now[event]} listeners of process ${event} instead of ${this.#listeners[event]}`),
    ];
  }

  /** Node marks a timer that has fired or was cleared, however that was done. */
  #watchTimers(): void {
    for (const place of [globalThis, process.getBuiltinModule("node:timers")]) {
      for (const name of ["setTimeout", "setInterval"] as const) {
        const set = place[name] as (...parameters: unknown[]) => CountedTimer;
        const counting = (...parameters: unknown[]): CountedTimer => {
          const timer = set(...parameters);
          this.#timers.set(timer, `${name} ${String(parameters[1])} ms ${origin()}`);
          if (this.#timers.size > MAX_TIMERS) this.#forgetOver();
          return timer;
        };
        Object.assign(place, { [name]: Object.assign(counting, set) });
      }
    }
  }

  #forgetOver(): void {
    for (const timer of this.#timers.keys()) if (timer[OVER]) this.#timers.delete(timer);
  }
}

/** Import this module before Holdfast, which captures the timer functions when it loads. */
export const census = new Census();

/** Where a timer was created. Capturing that is expensive, so it is done only when looking for a leak. */
function origin(): string {
  if (process.env["HOLDFAST_TIMERS"] !== "1") return "";
  return (new Error("timer").stack ?? "").split("\n").slice(3, 9).join(" < ");
}

function listeners(): Record<string, number> {
  return Object.fromEntries(EVENTS.map((event) => [event, process.listenerCount(event)]));
}
