/** How long a request still counts: by its lease, its minimum hold, its process, and the command that it guards. */
import type { Instant } from "../../runtime/clock.ts";
import type { LockMode, Wish } from "../../core/contract/queue.ts";
import type { Peers } from "./peers.ts";
import { groupRuns } from "./process-group.ts";
import type { Statements } from "./statements.ts";

/** A row of a queue, as the statement `requests-after` returns it. */
export interface Row extends Wish {
  readonly position: number;
  /** Empty: released, and still held by its minimum hold. */
  readonly requestId: string;
  readonly connection: number;
  readonly mode: LockMode;
  readonly limit: number;
  /** Null while pending. */
  token: number | null;
  readonly endsMs: number;
  readonly ttlMs: number;
  readonly minHoldMs: number;
  readonly holdEndsMs: number;
  sinceWallMs: number;
  readonly renewals: number;
  readonly clientId: string;
  readonly host: string;
  readonly pid: number;
  /** Null when its connection is unknown. */
  readonly boot: string | null;
  readonly crashed: number | null;
}

interface ForeignRequest {
  readonly seenMs: number;
  readonly requestId: string;
  readonly renewals: number;
  readonly token: number | null;
}

/** A guarded command ends without telling us. */
const GUARD_RECHECK_MS = 50;
/** Times in the file are rounded to whole milliseconds, so that a lease is never shorter than it was asked for. */
export const ROUNDING_MS = 1;

/** Works inside a write transaction. */
export class Lifetimes {
  readonly #statements: Statements;
  readonly #peers: Peers;
  readonly #pidSpace: string;

  constructor(statements: Statements, peers: Peers, pidSpace: string) {
    this.#statements = statements;
    this.#peers = peers;
    this.#pidSpace = pidSpace;
  }

  /** For how many ms at least the request counts if nobody does anything; 0 or less: it is over. */
  leftMs(name: Uint8Array, row: Row, now: Instant): number {
    if (!this.#isReadable(row, now)) return this.#leftOfForeignMs(name, row, now);
    const leaseMs = row.requestId === "" ? 0 : row.endsMs - now.monoMs;
    const holdMs = row.token === null ? 0 : row.holdEndsMs - now.monoMs;
    const left = Math.max(row.crashed === 1 ? 0 : leaseMs, holdMs);
    if (left > 0 || row.token === null || row.requestId === "") return left;
    return this.#leftOfGuardedMs(row, leaseMs);
  }

  /** The lease is over or the process has crashed, but the command that it ran may go on. */
  #leftOfGuardedMs(row: Row, leaseMs: number): number {
    const peer = this.#peers.get(row.connection);
    if (peer?.guardPid == null) return 0;
    // From another PID namespace the group cannot be seen: there only the lease counts.
    if (this.#pidSpace === "" || peer.pidSpace !== this.#pidSpace) return leaseMs;
    const group = { pid: peer.guardPid, startedAt: peer.guardStarted ?? "", pidSpace: this.#pidSpace };
    return groupRuns(group) ? GUARD_RECHECK_MS : 0;
  }

  /** Whether the row's times are on our clock. A time too far ahead is on another clock, whatever its boot says. */
  #isReadable(row: Row, { monoMs }: Instant): boolean {
    return (
      row.boot === this.#peers.bootId &&
      (row.requestId === "" || row.endsMs - monoMs <= row.ttlMs) &&
      row.holdEndsMs - monoMs <= row.minHoldMs + ROUNDING_MS
    );
  }

  /**
   * A request of another boot: our own machine before it was restarted, or another one that shares the file. Its clock
   * cannot be read, so it is over when it has not been renewed for one TTL on our own clock.
   */
  #leftOfForeignMs(name: Uint8Array, row: Row, now: Instant): number {
    const { bootId } = this.#peers;
    let seen = this.#statements.get("foreign-request").get(name, row.position, bootId) as ForeignRequest | undefined;
    if (seen?.requestId !== row.requestId || seen.renewals !== row.renewals || seen.token !== row.token) {
      seen = { seenMs: now.monoMs, requestId: row.requestId, renewals: row.renewals, token: row.token };
      this.#statements
        .get("watch-foreign-request")
        .run(name, row.position, bootId, seen.seenMs, seen.requestId, seen.renewals, seen.token);
    }
    const watchedMs = now.monoMs - seen.seenMs;
    const leaseMs = row.requestId === "" ? 0 : row.ttlMs - watchedMs;
    // Only the wall clock has measured the time between two boots. It may be wrong, so the time that we have watched also counts.
    const sinceGrantMs = Math.max(now.wallMs - row.sinceWallMs, watchedMs);
    const holdMs = row.token === null ? 0 : row.minHoldMs - sinceGrantMs;
    return Math.max(leaseMs, holdMs);
  }
}
