/** Closes the connections of the SQL pool that have been unused for `idleTimeoutMs`. */
import type { Timer } from "../../runtime/clock.ts";
import { endConnection, type SqlConnection } from "./connection.ts";
import type { PoolOptions } from "./pool-options.ts";
import type { Slot } from "./pool-state.ts";

/** A connection that is still needed is examined again after at least this long. */
const MIN_RECHECK_MS = 250;

type Options<Connection extends SqlConnection> = Pick<
  PoolOptions<Connection, never, unknown>,
  "clock" | "idleTimeoutMs" | "isNeeded"
>;

export class IdleTimeout<Connection extends SqlConnection> {
  readonly #options: Options<Connection>;
  readonly #slots: Map<Connection, Slot<Connection>>;
  #timer: Timer | undefined;

  /** Removes the connections that it closes from `slots`. */
  constructor(options: Options<Connection>, slots: Map<Connection, Slot<Connection>>) {
    this.#options = options;
    this.#slots = slots;
  }

  /** Called for each new connection. The timer runs until there are none, and does not keep the process alive. */
  start(delayMs: number = this.#options.idleTimeoutMs): void {
    if (this.#options.idleTimeoutMs > 0) this.#timer ??= this.#options.clock.after(delayMs, () => this.#closeIdle());
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #closeIdle(): void {
    const { clock, idleTimeoutMs } = this.#options;
    this.#timer = undefined;
    let nextMs = Math.max(idleTimeoutMs, MIN_RECHECK_MS);
    // The most recently used connection comes last, because it is the least likely to be dead.
    for (const { connection, heardAtMs, isBusy } of [...this.#slots.values()].sort(
      (a, b) => a.heardAtMs - b.heardAtMs,
    )) {
      const remainingMs = heardAtMs + idleTimeoutMs - clock.monotonicMs();
      if (remainingMs > 0) nextMs = Math.min(nextMs, Math.ceil(remainingMs));
      else if (!isBusy && !this.#options.isNeeded(connection, this.#slots.size === 1)) {
        this.#slots.delete(connection);
        endConnection(connection);
      }
    }
    if (this.#slots.size > 0) this.start(nextMs);
  }
}
