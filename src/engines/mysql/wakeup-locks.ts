/**
 * The wake-up locks of one session: one named lock (`GET_LOCK`) per request. A waiter in another process blocks on the
 * lock of the request ahead of it. Locks are acquired in bulk and reused, so an uncontended request costs no extra
 * statement. See internals/design/sql.md.
 */
import type { Clock } from "../../runtime/clock.ts";
import { TransientSet } from "../../runtime/transient.ts";
import { MARKER_PREFIX, type Packet, plainPacket } from "./statements.ts";

const BULK_SIZE = 16;
/** Further requests have no wake-up lock, and their waiters poll. */
const MAX_LOCKS = 4_096;

export class WakeupLocks {
  /** Unique to the session. MySQL's lock names are case-insensitive and limited to 64 characters. */
  readonly prefix: string;
  /** Positive, and unique to the session. */
  readonly markerId: number;
  readonly #free: string[] = [];
  readonly #unsent: string[] = [];
  readonly #inUse = new TransientSet<string>();
  #named = 0;

  constructor(clock: Clock) {
    const random = Buffer.from(clock.randomBytes(9));
    this.prefix = `hf:${random.toString("hex")}.`;
    this.markerId = 1 + random.readUIntBE(0, 6);
  }

  /** The name of a lock that only this session takes, and never releases. */
  get marker(): string {
    return `${MARKER_PREFIX}${this.markerId}`;
  }

  get isInUse(): boolean {
    return this.#inUse.size > 0;
  }

  /** A lock for a new request, or null at the limit. The result of `flush` must be sent before the request. */
  take(): string | null {
    if (this.#free.length === 0 && this.#inUse.size + BULK_SIZE <= MAX_LOCKS) {
      const names = Array.from({ length: BULK_SIZE }, () => `${this.prefix}${(this.#named++).toString(36)}`);
      this.#free.push(...names);
      this.#unsent.push(...names.map((name) => `GET_LOCK('${name}',0)`));
    }
    const lock = this.#free.pop() ?? null;
    if (lock !== null) this.#inUse.add(lock);
    return lock;
  }

  /** Adds a SQL expression to the result of the next `flush`. */
  prepend(expression: string): void {
    this.#unsent.push(expression);
  }

  /** The statement that acquires the locks added since the last call. */
  flush(): Packet | undefined {
    if (this.#unsent.length === 0) return undefined;
    return plainPacket(`DO ${this.#unsent.splice(0).join()}`);
  }

  /** For a lock whose name no waiter can have read. */
  reuse(lock: string): void {
    if (this.#inUse.delete(lock)) this.#free.push(lock);
  }

  released(lock: string): void {
    this.#inUse.delete(lock);
  }

  has(lock: string): boolean {
    return this.#inUse.has(lock);
  }
}
