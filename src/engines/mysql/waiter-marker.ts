/**
 * The evidence that this client's waiters are connected: the marker lock of one session, which their rows name. The
 * server frees that lock when the session ends. See internals/design/sql.md.
 */
import { TransientSet } from "../../runtime/transient.ts";
import type { Session } from "./session.ts";
import { NO_MARKER } from "./statements.ts";

export class WaiterMarker {
  readonly #check: (requestId: string) => void;
  /** The droppable requests that may be pending. */
  #waiters = new TransientSet<string>();
  #session: Session | undefined;

  constructor(check: (requestId: string) => void) {
    this.#check = check;
  }

  add(requestId: string): void {
    this.#waiters.add(requestId);
  }

  remove(requestId: string): void {
    this.#waiters.delete(requestId);
  }

  /** The marker to store for these requests. If the previous session has ended, `sender` replaces it. */
  idFor(requestIds: readonly string[], sender: Session): number {
    if (!sender.detectsDisconnects || !requestIds.some((each) => this.#waiters.has(each))) return NO_MARKER;
    if (this.#session?.ended === false && !this.#session.hasQuit) return this.#session.locks.markerId;
    this.#session = sender;
    // A keep-alive stores a new marker before the waiter's turn, or finds that it must queue again.
    sender.onEnd(() => {
      for (const requestId of this.#waiters) this.#check(requestId);
    });
    return sender.locks.markerId;
  }

  needs(session: Session): boolean {
    return session === this.#session && this.#waiters.size > 0;
  }

  close(): void {
    this.#waiters = new TransientSet();
  }
}
