/**
 * The wake-up locks of one session: named locks (`GET_LOCK`), one for each request that it has sent. Whoever waits for that
 * request blocks on the lock in another session, and wakes up when the lock is released or when this session ends. The lock is
 * taken before the request is in the queue: taken afterwards, a waiter could get it first, and nobody would wake it. So that an uncontended
 * request costs nothing more, locks are taken some at a time and used again, as long as nobody can have waited for them.
 * See docs/decisions/0005-mysql-wakeup-locks.md.
 *
 * Names are short, lower case and ASCII (64 characters at most in MySQL, where case does not count).
 */
import type { Clock } from "../../runtime/clock.ts";
import { type Packet, plainPacket } from "./statements.ts";

const TAKEN_AT_A_TIME = 16;
/** Bounds what a session asks of the server. Requests beyond it have no lock, and their waiters look again by themselves. */
const MOST_LOCKS = 4_096;

export class WakeupLocks {
  /** All names begin with it. */
  readonly #prefix: string;
  readonly #free: string[] = [];
  readonly #inUse = new Set<string>();
  #named = 0;

  constructor(clock: Clock) {
    this.#prefix = `hf:${Buffer.from(clock.randomBytes(9)).toString("hex")}.`;
  }

  /** A lock for a new request; `first` has to be sent in front of it. Undefined when the session holds too many. */
  take(): { readonly lock: string; readonly first: Packet | undefined } | undefined {
    const ready = this.#free.pop();
    if (ready !== undefined) {
      this.#inUse.add(ready);
      return { lock: ready, first: undefined };
    }
    if (this.#inUse.size + TAKEN_AT_A_TIME > MOST_LOCKS) return undefined;
    const names = Array.from({ length: TAKEN_AT_A_TIME }, () => `${this.#prefix}${(this.#named++).toString(36)}`);
    const [lock = "", ...others] = names;
    this.#free.push(...others);
    this.#inUse.add(lock);
    return { lock, first: plainPacket(`DO ${names.map((name) => `GET_LOCK('${name}',0)`).join(",")}`) };
  }

  /** Nobody can have waited for the lock: it serves another request. */
  reuse(lock: string): void {
    this.#inUse.delete(lock);
    this.#free.push(lock);
  }

  /** The lock was released to wake a waiter. */
  released(lock: string): void {
    this.#inUse.delete(lock);
  }

  /** Whether a request has it, and will release it. */
  has(lock: string): boolean {
    return this.#inUse.has(lock);
  }
}
