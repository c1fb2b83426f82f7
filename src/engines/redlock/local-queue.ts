/**
 * The requests of this process that wait for one name, in the order in which they came. Only the first one competes with other
 * processes, so a process never splits the votes with itself.
 */
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { ReleaseRetries } from "../../core/lease/release-retries.ts";
import type { Client, Obstacle } from "../../core/contract/engine.ts";
import type { BallotPace } from "./ballot-pace.ts";
import type { Claim, PublishedVote } from "./claim.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { ANNOUNCE, claimsKey, lockKey, waitKey } from "./scripts.ts";

export interface LocalQueueParts {
  readonly group: NodeGroup;
  readonly pace: BallotPace;
  readonly alarms: Alarms;
  readonly releases: ReleaseRetries;
  /** The wake-up channel of this process. */
  readonly channel: string;
  /** The queue is empty. */
  forget(queue: LocalQueue): void;
}

/** The waiting requests of one process for one name, as stored on the nodes. */
export interface Announcement extends Client {
  /** Whether the process makes claims. It must be the first property, where vote.lua looks for it. */
  readonly claims?: boolean;
  /** The request id of the claim, if no other request waits. It must be the second property. */
  readonly only?: string | undefined;
  readonly waiting: readonly { readonly sinceMs: number; readonly value?: string | undefined }[];
}

export interface LocalRequest {
  readonly sinceMs: number;
  /** How long its announcement counts unless it is repeated. */
  readonly pendingTtlMs: number;
  /** Published with the request. */
  readonly value: string | undefined;
  readonly obstacle: Obstacle | undefined;
  /** Called when the request becomes the first. */
  onTurn: (() => void) | undefined;
}

/** The maximum number of processes that receive wake-ups for one name. The others poll. */
const MOST_PROCESSES = 256;
/** The maximum number of requests that a process announces. */
const MOST_SHOWN = 100;
/** After the first node's wake-up, how long to wait for those of a majority. */
const GATHER_MS = 10;

export class LocalQueue {
  readonly name: string;
  readonly #parts: LocalQueueParts;
  readonly #client: Client;
  readonly #requests: LocalRequest[] = [];
  /** The nodes that have reported a release or a vote since the latest `listen`. */
  readonly #releasedOn = new Set<number>();
  #processesTold = 0;
  #wake: (() => void) | undefined;
  #alarm: Alarm | undefined;
  #wakeAtMs = Infinity;
  #claim: Claim | undefined;
  #isClaimSent = false;
  /** The nodes delete the latest announcement when they serve or release its claim. */
  #endsWithClaim = false;
  #isAnnounced = false;
  #nextAnnouncement: Promise<number> | undefined;
  /** A majority has reported the lock as taken, so the requests here outlast an outage. */
  isConfirmed = false;
  /** The outage that the first request has met. It applies to those behind it as well. */
  outageSinceMs: number | undefined;
  /** The client that a node last reported as the holder, as JSON. May be empty. */
  holder = "";
  #outage: string | undefined;

  constructor(parts: LocalQueueParts, name: string, client: Client) {
    this.#parts = parts;
    this.name = name;
    this.#client = client;
  }

  get requests(): readonly LocalRequest[] {
    return this.#requests;
  }

  /** How many processes the last release woke. */
  get processesTold(): number {
    return this.#processesTold;
  }

  /** The latest claim that a request in this queue has made. */
  get claim(): Claim | undefined {
    return this.#claim;
  }

  join(request: LocalRequest): void {
    this.#requests.push(request);
    if (this.#outage !== undefined) this.#tellOutage(request);
    if (this.#isAnnounced && this.#requests.length <= MOST_SHOWN) void this.#announce();
  }

  /** While there is a `reason`, a request that times out reports an outage instead of a busy lock. */
  setOutage(reason: string | undefined): void {
    if (reason === this.#outage) return;
    this.#outage = reason;
    for (const request of this.#requests) this.#tellOutage(request);
  }

  #tellOutage({ obstacle }: LocalRequest): void {
    if (obstacle === undefined) return;
    obstacle.isOutage = this.#outage !== undefined;
    obstacle.reason = this.#outage;
  }

  leave(request: LocalRequest): void {
    const index = this.#requests.indexOf(request);
    if (index < 0) return;
    this.#requests.splice(index, 1);
    if (index === 0) {
      this.wake();
      this.#requests[0]?.onTurn?.();
    }
    const isHandedOff = index === 0 && this.#endsWithClaim && this.#claim?.askedNodes.released === false;
    if (this.#isAnnounced && !isHandedOff && index < MOST_SHOWN) this.#withdraw(request);
    if (this.#requests.length === 0) this.#parts.forget(this);
  }

  /**
   * Tells the nodes who waits, so that releases wake this process from now on; to be repeated before the announcement ends.
   * Resolves to the time in ms after which a majority of the nodes will be free of others by itself; 0: now. One round trip.
   */
  listen(claim: Claim | undefined): Promise<number> {
    this.#claim = claim;
    this.#isClaimSent = false;
    this.#wakeAtMs = Infinity;
    this.#releasedOn.clear();
    return this.#announce();
  }

  /** Tells the nodes that `request` waits no more. Closing waits for their answers. */
  #withdraw({ pendingTtlMs }: LocalRequest): void {
    const { releases, group } = this.#parts;
    const told = this.#announce();
    void releases.release(() => told.then(() => {}), group.clock.monotonicMs() + pendingTtlMs);
  }

  /** Changes made before the announcement is sent share it. It is paced like a ballot, so that renewals do not queue behind a burst. */
  #announce(): Promise<number> {
    const { pace } = this.#parts;
    this.#nextAnnouncement ??= Promise.resolve(pace.begin()).then(() => {
      this.#nextAnnouncement = undefined;
      return this.#send().finally(() => pace.end());
    });
    return this.#nextAnnouncement;
  }

  /** Resolves when all nodes have responded or, if a request is waiting, as soon as a majority is free. */
  async #send(): Promise<number> {
    const { group, channel } = this.#parts;
    const { quorum } = group.settings;
    const shown = this.#requests.slice(0, MOST_SHOWN);
    const lastingMs = Math.ceil(Math.max(0, ...shown.map(({ pendingTtlMs }) => pendingTtlMs)));
    this.#isAnnounced = lastingMs > 0;
    const { clientId, host, pid } = this.#client;
    const waiting = shown.map(({ sinceMs, value }) => ({ sinceMs, value }));
    const claim = this.#isClaimSent || this.#claim?.askedNodes.released ? undefined : this.#claim;
    this.#isClaimSent = true;
    const only = shown.length === 1 ? claim?.requestId : undefined;
    this.#endsWithClaim = only !== undefined;
    const who = JSON.stringify({
      claims: this.#claim !== undefined,
      only,
      clientId,
      host,
      pid,
      waiting,
    } satisfies Announcement);
    const args = [channel, String(lastingMs), who, String(MOST_PROCESSES)];
    const keys = [lockKey(this.name), waitKey(this.name), claimsKey(this.name)];
    return await new Promise((resolve) => {
      /** In ms, for each node that has answered, how long it is still taken. */
      const takenFor: number[] = [];
      let unanswered = 0;
      const settle = (): void => {
        takenFor.sort((left, right) => left - right);
        const freeInMs = takenFor[quorum - 1] ?? Infinity;
        if (unanswered === 0 || (freeInMs === 0 && shown.length > 0)) resolve(freeInMs);
      };
      for (const node of group.nodes) {
        if (!node.hasVote) continue;
        unanswered++;
        claim?.askedNodes.asked(node);
        node.eval(ANNOUNCE, keys, claim ? [...args, ...claim.argsFor(node)] : args).then(
          (reply) => {
            claim?.askedNodes.answered(node);
            unanswered--;
            if (typeof reply[4] === "string") this.holder = reply[4];
            // A quarantined node counts as taken. Otherwise the request would retry in a busy loop.
            takenFor.push(Math.max(Number(reply[3]), group.outOfStepMs(node)));
            settle();
          },
          () => {
            claim?.askedNodes.answered(node);
            unanswered--;
            settle();
          },
        );
      }
      if (unanswered === 0) settle();
    });
  }

  /** A node says that the name was released there. Wakes the first request once a majority has said so, or a moment later. */
  released(node: number, processes: number): void {
    this.#processesTold = processes;
    this.#releasedOn.add(node);
    const { group } = this.#parts;
    if (this.#releasedOn.size >= group.settings.quorum) this.wake();
    else this.wakeWithin(GATHER_MS);
  }

  voted(node: RedlockNode, vote: PublishedVote): void {
    if (this.#claim?.voted(node, vote)) this.released(node.index, 1);
  }

  /** Resolves with the next wake-up, or after `ms`. Only the first request may wait here. */
  nextWakeup(ms: number): Promise<void> {
    const { group } = this.#parts;
    if (this.#releasedOn.size >= group.settings.quorum) return Promise.resolve();
    return new Promise((resolve) => {
      this.#wake = resolve;
      this.wakeWithin(ms);
    });
  }

  /** Wakes the first request. */
  wake(): void {
    this.#alarm?.cancel();
    this.#alarm = undefined;
    const wake = this.#wake;
    this.#wake = undefined;
    wake?.();
  }

  /** Shortens the wait that follows the latest `listen`, even if it has not begun yet. */
  wakeWithin(ms: number): void {
    this.#wakeAtMs = Math.min(this.#wakeAtMs, this.#parts.group.clock.monotonicMs() + ms);
    if (this.#wake === undefined) return;
    this.#alarm?.cancel();
    this.#alarm = this.#parts.alarms.set(this.#wakeAtMs, () => this.wake());
  }
}
