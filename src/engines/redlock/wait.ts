/**
 * The requests of this process that wait for one name, in arrival order. Only the first one competes with other
 * processes, so a process never splits the votes with itself.
 */
import type { Alarm } from "../../runtime/alarms.ts";
import type { ReleaseRetries } from "../../core/lease/release-retries.ts";
import { labelled } from "../../core/contract/client-label.ts";
import type { Client } from "../../core/contract/engine.ts";
import { waitAfterReplyMs } from "../../core/contract/lease.ts";
import type { Progress } from "../../core/contract/progress.ts";
import type { AttemptLimiter } from "./attempt-limiter.ts";
import type { Claim } from "./reserve.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import type { ReconnectAllowance } from "./reconnect-allowance.ts";
import { ANNOUNCE, claimsKey, lockKey, waitKey } from "./scripts.ts";

export interface LocalQueueParts {
  readonly group: NodeGroup;
  readonly limiter: AttemptLimiter;
  readonly releases: ReleaseRetries;
  /** The wake-up channel of this process. */
  readonly channel: string;
}

/** The waiting requests of one process for one name, as stored on the nodes. */
export interface Announcement extends Client {
  /** Whether the process makes claims. It must be the first property, where vote.lua looks for it. */
  readonly claims?: boolean;
  readonly waiting: readonly { readonly sinceMs: number; readonly value?: string | undefined }[];
}

export interface LocalRequest {
  readonly sinceMs: number;
  /** How long its announcement counts unless it is repeated. */
  readonly pendingTtlMs: number;
  /** Published with the request. */
  readonly value: string | undefined;
  readonly progress: Progress | undefined;
  /** Called when the request becomes the first. */
  onTurn: (() => void) | undefined;
}

/** The maximum number of processes that receive wake-ups for one name. The others poll. */
const MAX_PROCESSES = 256;
/**
 * A process announces this many of its first requests, and as many of those with a value, which deadlock detection must
 * see.
 */
const MAX_SHOWN = 100;
/** After the first node's wake-up, how long to wait for those of a majority. */
const GATHER_MS = 10;

export class LocalQueue {
  readonly name: string;
  readonly #parts: LocalQueueParts;
  readonly #client: Client;
  readonly #requests: LocalRequest[] = [];
  readonly #withValue = new Set<LocalRequest>();
  /** The nodes that have reported a release or a reservation during the current wait. */
  readonly #releasedOn = new Set<number>();
  #wokenProcesses = 0;
  #wake: (() => void) | undefined;
  #alarm: Alarm | undefined;
  #wakeAtMs = Infinity;
  #claim: Claim | undefined;
  #isClaimSent = false;
  #isAnnounced = false;
  #nextAnnouncement: Promise<void> | undefined;
  /** A majority has reported the lock as taken, so the requests here outlast an outage. */
  isConfirmed = false;
  /** Set while the first request meets an outage. It applies to those behind it as well. */
  allowance: ReconnectAllowance | undefined;
  #outage: Error | undefined;
  /** Whether a request has been reported as unanswered since the last `confirm`. */
  #hasUnanswered = false;

  constructor(parts: LocalQueueParts, name: string, client: Client) {
    this.#parts = parts;
    this.name = name;
    // The announcement covers all waiters of this client, so it names no enclosing lock.
    this.#client = { ...client, clientId: labelled(client).clientId };
  }

  get requests(): readonly LocalRequest[] {
    return this.#requests;
  }

  /** How many processes the last release woke. */
  get wokenProcesses(): number {
    return this.#wokenProcesses;
  }

  /** Whether a majority responded to the latest attempt. Otherwise the requests here may be waiting for a free lock. */
  get isResponding(): boolean {
    return this.isConfirmed && this.allowance === undefined && this.#outage === undefined;
  }

  join(request: LocalRequest): void {
    this.#requests.push(request);
    if (!this.isResponding) this.#reportUnanswered(request);
    const rank = request.value === undefined ? this.#requests.length : this.#withValue.add(request).size;
    if (this.#isAnnounced && rank <= MAX_SHOWN) void this.#announce();
  }

  /** A majority has responded to the first request. */
  confirm(): void {
    // The first request reports its own attempts.
    if (this.#hasUnanswered) for (const { progress } of this.#requests.slice(1)) progress?.queued();
    this.#hasUnanswered = false;
    this.isConfirmed = true;
    this.allowance = undefined;
    this.#outage = undefined;
  }

  /** Until `confirm`, a request that times out reports an outage instead of a busy lock. */
  setOutage(error: Error): void {
    this.#outage = error;
    for (const request of this.#requests) this.#reportUnanswered(request);
  }

  #reportUnanswered({ progress }: LocalRequest): void {
    this.#hasUnanswered = true;
    if (this.#outage === undefined) progress?.sent();
    else progress?.unavailable(this.#outage);
  }

  leave(request: LocalRequest): void {
    const index = this.#requests.indexOf(request);
    if (index < 0) return;
    this.#requests.splice(index, 1);
    const hadValue = this.#withValue.delete(request);
    if (index === 0) {
      this.wake();
      this.#requests[0]?.onTurn?.();
    }
    if (this.#isAnnounced && (index < MAX_SHOWN || hadValue)) this.#withdraw(request);
  }

  /**
   * Announces the waiters, so that releases wake this process. Resolves when a majority of the nodes may be free, or
   * after `timeoutMs`, which must be shorter than the announcement lasts. Only the first request may call it.
   */
  waitUntilFree(claim: Claim | undefined, timeoutMs: number): Promise<void> {
    this.#claim = claim;
    this.#isClaimSent = false;
    this.#wakeAtMs = Infinity;
    this.#releasedOn.clear();
    this.#wokenProcesses = 0;
    void this.#announce();
    return new Promise((resolve) => {
      this.#wake = resolve;
      this.wakeWithin(timeoutMs);
    });
  }

  /** Removes `request` from the announcement. `close` waits for the responses. */
  #withdraw({ pendingTtlMs }: LocalRequest): void {
    const { releases, group } = this.#parts;
    const told = this.#announce();
    void releases.release(() => told, group.clock.monotonicMs() + pendingTtlMs);
  }

  /**
   * Changes made before the announcement is sent share it. It is limited like an attempt, so that renewals do not queue
   * behind a burst.
   */
  #announce(): Promise<void> {
    const { limiter } = this.#parts;
    this.#nextAnnouncement ??= Promise.resolve(limiter.begin()).then(() => {
      this.#nextAnnouncement = undefined;
      return this.#send().finally(() => limiter.end());
    });
    return this.#nextAnnouncement;
  }

  /** Resolves when all nodes have responded. */
  async #send(): Promise<void> {
    const { group, channel } = this.#parts;
    const [first, withValue] = [new Set(this.#requests.slice(0, MAX_SHOWN)), this.#withValue.values()];
    for (let count = 0; count < Math.min(this.#withValue.size, MAX_SHOWN); count++)
      first.add(withValue.next().value as LocalRequest);
    const shown = [...first];
    const lastingMs = Math.ceil(Math.max(0, ...shown.map(({ pendingTtlMs }) => pendingTtlMs)));
    this.#isAnnounced = lastingMs > 0;
    const { clientId, host, pid } = this.#client;
    const waiting = shown.map(({ sinceMs, value }) => ({ sinceMs, value }));
    const claim = this.#isClaimSent || this.#claim?.askedNodes.released ? undefined : this.#claim;
    this.#isClaimSent = true;
    const announcement: Announcement = { claims: this.#claim !== undefined, clientId, host, pid, waiting };
    const args = [channel, String(lastingMs), JSON.stringify(announcement), String(MAX_PROCESSES)];
    const keys = [lockKey(this.name), waitKey(this.name), claimsKey(this.name)];
    const sentAtMs = group.clock.monotonicMs();
    /** When each node that has responded becomes free. */
    const freeAtMs: number[] = [];
    const announceOn = async (node: RedlockNode): Promise<void> => {
      claim?.askedNodes.asked(node);
      const reply = await node
        .eval(ANNOUNCE, keys, [...args, ...(claim?.argsFor(node, group.settings) ?? [])])
        .finally(() => claim?.askedNodes.answered(node));
      const nowMs = group.clock.monotonicMs();
      // A quarantined node counts as taken. Otherwise the request would retry in a busy loop.
      freeAtMs.push(nowMs + Math.max(waitAfterReplyMs(Number(reply[3]), nowMs - sentAtMs), group.outOfStepMs(node)));
      const majorityAtMs = freeAtMs.sort((left, right) => left - right)[group.settings.quorum - 1];
      if (majorityAtMs === undefined) return;
      if (majorityAtMs <= nowMs) this.wake();
      else this.wakeWithin(majorityAtMs - nowMs + 1);
    };
    await Promise.allSettled(group.nodes.filter((node) => node.hasVote).map(announceOn));
  }

  /** Records a node's wake-up. The first request is woken by a majority of them, or `GATHER_MS` after the first. */
  released(node: number, processes: number): void {
    this.#wokenProcesses = processes;
    this.#releasedOn.add(node);
    const { group } = this.#parts;
    if (this.#releasedOn.size >= group.settings.quorum) this.wake();
    else this.wakeWithin(GATHER_MS);
  }

  /** Wakes the first request. */
  wake(): void {
    this.#alarm?.cancel();
    this.#alarm = undefined;
    const wake = this.#wake;
    this.#wake = undefined;
    wake?.();
  }

  /** Shortens the current wait, if there is one. */
  wakeWithin(ms: number): void {
    const atMs = this.#parts.group.clock.monotonicMs() + ms;
    if (this.#wake === undefined || atMs >= this.#wakeAtMs) return;
    this.#wakeAtMs = atMs;
    this.#alarm?.cancel();
    this.#alarm = this.#parts.group.alarms.set(atMs, () => this.wake());
  }
}
