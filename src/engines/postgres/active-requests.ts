/** The leases that this client has in the database. Without any, the client neither polls nor reconnects. */
import type { Answer } from "../../core/contract/lease-store.ts";
import { type Poll, type PollResult, SqlRequests } from "../../core/lease/sql/requests.ts";
import type { Clock } from "../../runtime/clock.ts";
import type { PollReply } from "./replies.ts";
import { arrayOf, bytes } from "./statements.ts";

interface LeaseState {
  isHeld: boolean;
  untilMs: number;
}

export interface ActiveRequestsSettings {
  readonly clock: Clock;
  /** Whether notifications do not arrive. */
  pollsWaiters(): boolean;
  /** Runs queries/poll.sql, and reports its wake-ups. */
  send(values: readonly string[], hasHolders: boolean): Promise<PollReply>;
  check(requestId: string): void;
}

export class ActiveRequests extends SqlRequests<LeaseState> {
  readonly #settings: ActiveRequestsSettings;

  constructor(settings: ActiveRequestsSettings) {
    super(settings.clock, (requestId) => settings.check(requestId));
    this.#settings = settings;
  }

  /** Whether any request has an unexpired lease. */
  get hasAny(): boolean {
    const nowMs = this.#settings.clock.monotonicMs();
    for (const { untilMs } of this.all.values()) if (untilMs > nowMs) return true;
    return false;
  }

  /** Unlike `hasAny`, this also counts requests that have not been answered. */
  get isEmpty(): boolean {
    return this.all.size === 0;
  }

  /** An answer may arrive after its request was withdrawn or granted, and must not undo either. */
  answered(requestId: string, answer: Answer): void {
    const request = this.get(requestId);
    if (request === undefined || answer.state === "busy") return;
    if (answer.state === "gone") return this.remove(requestId);
    request.isHeld ||= answer.state === "held";
    request.untilMs = Math.max(request.untilMs, this.#settings.clock.monotonicMs() + answer.ttlMs);
    if (request.isHeld) this.watchHolder(requestId, request.name, answer.ttlMs);
    else if (this.#settings.pollsWaiters()) this.poller.add(requestId, answer.ttlMs);
  }

  granted(requestId: string, token: bigint): void {
    const request = this.get(requestId);
    if (request !== undefined) this.answered(requestId, { state: "held", token, ttlMs: request.ttlMs });
  }

  remove(requestId: string): void {
    this.leave(requestId);
    this.all.delete(requestId);
  }

  close(): void {
    this.all.clear();
    this.stopPolling();
  }

  protected begin(): LeaseState {
    return { isHeld: false, untilMs: -Infinity };
  }

  protected async read({ waiters, awaitedNames, holders, heldNames, hasMoreHolders }: Poll): Promise<PollResult> {
    const values = [
      arrayOf(waiters),
      arrayOf(holders),
      arrayOf(heldNames.map(bytes)),
      String(hasMoreHolders),
      arrayOf(awaitedNames.map(bytes)),
    ];
    const { granted, minHolds } = await this.#settings.send(values, holders.length > 0);
    return {
      granted: new Set(granted.map(([requestId]) => requestId)),
      lost: [],
      minHoldEnds: new Map(minHolds.map(([name, end]) => [Buffer.from(name, "hex").toString(), end])),
    };
  }
}
