/**
 * A waiter's standing request for votes. A node that releases the lock votes for its oldest claim in the same step and publishes
 * the vote, so the waiter needs no ballot. See "Handoff" in docs/design/redlock.md.
 */
import { instant, type Instant } from "../../runtime/clock.ts";
import { pendingTtlMs } from "../../core/contract/lease.ts";
import { AskedNodes } from "./asked-nodes.ts";
import type { Majority } from "./ballot.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { nodeLeaseMs } from "./settings.ts";

/** An older claim receives only a brief reservation, because its process may have frozen since. */
const MAX_FRESH_MS = 250;

export interface ClaimRequest {
  readonly requestId: string;
  /** When the request was made, in ms on the nodes' clocks. The lowest ticket is served first. */
  readonly ticket: number;
  readonly ttlMs: number;
  /** JSON, shown by `query()`. */
  readonly client: string;
}

/** See vote.lua. */
export interface PublishedVote {
  readonly requestId: string;
  readonly voteKey: string;
  /** 0 for a reservation. */
  readonly counter: number;
  /** The node's time. */
  readonly atMs: number;
}

export class Claim {
  readonly requestId: string;
  readonly askedNodes: AskedNodes = new AskedNodes();
  readonly #group: NodeGroup;
  readonly #request: ClaimRequest;
  readonly #from: Instant;
  readonly #votes = new Map<RedlockNode, PublishedVote>();
  readonly #served = Promise.withResolvers<0>();
  #isVoid = false;

  constructor(group: NodeGroup, request: ClaimRequest) {
    this.requestId = request.requestId;
    this.#group = group;
    this.#request = request;
    this.#from = instant(group.clock);
  }

  /** Resolves to 0, the time left to wait, when a majority has voted or reserved. */
  get served(): Promise<0> {
    return this.#served.promise;
  }

  /** The arguments for announce.lua. They must be sent at most once, so that a node votes at most once for the request id. */
  argsFor({ voteKey }: RedlockNode): string[] {
    const { settings } = this.#group;
    const { requestId, ticket, ttlMs, client } = this.#request;
    const leaseMs = nodeLeaseMs(ttlMs, settings);
    const freshMs = pendingTtlMs(ttlMs) < ttlMs ? 0 : Math.floor(Math.min(MAX_FRESH_MS, ttlMs / 10));
    const terms = [Math.floor(ticket * 1_000), voteKey, leaseMs + settings.rememberMs, leaseMs, client];
    return [`${requestId}|`, String(freshMs), terms.join("|")];
  }

  /** Returns false if the vote is for another claim. */
  voted(node: RedlockNode, vote: PublishedVote): boolean {
    if (vote.requestId !== this.requestId) return false;
    if (this.#group.isAhead(node, vote.atMs)) this.invalidate();
    if (this.#votes.set(node, vote).size >= this.#group.settings.quorum) this.#served.resolve(0);
    return true;
  }

  /** The published votes cannot be trusted, so a ballot has to decide. */
  invalidate(): void {
    this.#isVoid = true;
  }

  /** The nodes that moved their counters to the same token and still pass both guards, if they are a majority. */
  majority(): Majority | undefined {
    if (this.#isVoid) return undefined;
    const votersByToken = new Map<number, Set<number>>();
    for (const [node, { counter: token, voteKey }] of this.#votes) {
      if (token === 0 || voteKey !== node.voteKey || !this.#group.isInStep(node)) continue;
      const voters = (votersByToken.get(token) ?? new Set<number>()).add(node.index);
      if (voters.size >= this.#group.settings.quorum) return { token, from: this.#from, voters };
      votersByToken.set(token, voters);
    }
    return undefined;
  }
}
