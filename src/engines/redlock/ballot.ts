/**
 * One attempt to acquire a lock, decided by the first majority to respond. It takes one round trip, or two if counters
 * must be raised. Leases follow Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/), and
 * the token is agreed like a Paxos ballot number. See docs/design/redlock.md.
 */
import type { AwaitedReply } from "../../runtime/timeouts.ts";
import { instant, type Instant } from "../../runtime/clock.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { counterText, lockKey, NODE_KEY, RAISE } from "./scripts.ts";
import { VoteCount } from "./vote-count.ts";
import type { VoteCall } from "./vote-runs.ts";

export interface BallotRequest {
  readonly name: string;
  readonly requestId: string;
  /** The length of the lease on the nodes. */
  readonly leaseMs: number;
  /** The token that we would like to have. */
  readonly proposal: number;
  /** JSON, shown by `query()`. */
  readonly client: string;
  /** Collects every node that is asked, because each may have voted. */
  readonly askedNodes: AskedNodes;
}

export interface Majority {
  readonly token: number;
  /** The instant before anything was sent. */
  readonly from: Instant;
  /** By index. A ballot still adds the nodes whose votes arrive later. */
  readonly voters: ReadonlySet<number>;
}

export type BallotResult =
  | ({ readonly state: "won" } & Majority)
  /**
   * `freeInMs` is the time until a majority is free without a release. `held` is true if one request may have a
   * majority, and false if the votes are split. `holder` is a client that a node voted for, as JSON.
   */
  | {
      readonly state: "busy";
      readonly freeInMs: number;
      readonly held: boolean;
      readonly highest: number;
      readonly holder?: string;
    }
  /** Too few nodes voted. `outdated`: some are there without a vote, which may change at any moment. */
  | { readonly state: "silent"; readonly why: string; readonly highest: number; readonly outdated: boolean };

export class Ballot {
  readonly #group: NodeGroup;
  readonly #request: BallotRequest;
  readonly #votes: VoteCount;
  /** For each node that voted for another request, the remaining lease and that request's wake-up channel. */
  readonly #busy = new Map<number, { leftMs: number; channel: string }>();
  /** Why nodes did not vote at all. */
  readonly #silent = new Map<number, string>();
  readonly #done: (result: BallotResult) => void;
  readonly #from: Instant;
  readonly #voters = new Set<number>();
  #timeout: AwaitedReply | undefined;
  #isOpen = true;
  #highest = 0;
  #holder = "";
  #outdated = false;

  private constructor(group: NodeGroup, request: BallotRequest, done: (result: BallotResult) => void) {
    this.#group = group;
    this.#request = request;
    this.#done = done;
    this.#votes = new VoteCount(group.settings.nodes, group.settings.quorum);
    this.#from = instant(group.clock);
  }

  /** Holds the ballot. Never rejects. Unless it was won, the caller has to take the votes back. */
  static hold(group: NodeGroup, request: BallotRequest): Promise<BallotResult> {
    return new Promise((resolve) => new Ballot(group, request, resolve).#start());
  }

  #start(): void {
    const { nodes } = this.#group;
    const { name, requestId, leaseMs, proposal, client, askedNodes } = this.#request;
    const key = lockKey(name);
    const keepMs = leaseMs + this.#group.settings.rememberMs;
    const args = [`${requestId}|`, String(keepMs), counterText(proposal), `${leaseMs}||${client}`];
    const able: RedlockNode[] = [];
    for (const node of nodes) {
      if (node.hasVote) able.push(node);
      else if (node.connected) this.#withoutVote(node);
      else this.#withhold(node, node.lastError);
    }
    if (!this.#isOpen) return;
    for (const node of able) {
      const call: VoteCall = {
        key,
        args,
        done: (answer) => {
          askedNodes.answered(node);
          this.#answered(node, answer);
        },
        failed: (error) => {
          askedNodes.answered(node);
          this.#withhold(node, messageOf(error));
        },
      };
      askedNodes.asked(node);
      node.call(call);
    }
    this.#wait();
  }

  /** Nodes that have not answered by then do not count in this ballot. */
  #wait(): void {
    const { settings, timeouts } = this.#group;
    if (this.#timeout !== undefined) timeouts.remove(this.#timeout);
    this.#timeout = timeouts.add(settings.nodeTimeoutMs, () => this.#late());
  }

  #late(): void {
    if (!this.#isOpen) return;
    const { nodes, settings, clock } = this.#group;
    // Without a majority, giving up before the connections time out would gain nothing.
    if (this.#busy.size + this.#votes.votes < settings.quorum) return this.#wait();
    const tookMs = clock.monotonicMs() - this.#from.monoMs;
    for (const node of nodes) {
      if (this.#busy.has(node.index) || this.#silent.has(node.index)) continue;
      // A node with much to do answers others meanwhile, and us in our turn.
      if (node.isAnswering && tookMs < this.#request.leaseMs / 3) continue;
      // A voter that was asked to raise its counter has not said that it did.
      if (this.#voters.has(node.index)) this.#votes.refused(node.index);
      else {
        this.#silent.set(node.index, `no response within ${settings.nodeTimeoutMs} ms`);
        this.#votes.withheld(node.index);
      }
    }
    this.#decide();
    if (this.#isOpen) this.#wait();
  }

  #answered(node: RedlockNode, answer: string): void {
    const vote = Number(answer);
    if (vote > 0) {
      this.#highest = Math.max(this.#highest, vote);
      if (!this.#group.isInStep(node)) return this.#withhold(node, "its clock is out of sync");
      this.#voters.add(node.index);
      this.#votes.voted(node.index, vote);
      return this.#decide();
    }
    const [verdict, counter, leftMs, channel = "", ...holder] = answer.split("|");
    if (verdict === "no-vote") return this.#withoutVote(node);
    if (verdict !== "busy") return this.#withhold(node, "the token counter of this lock is exhausted");
    this.#highest = Math.max(this.#highest, Number(counter));
    this.#busy.set(node.index, { leftMs: Number(leftMs), channel });
    this.#holder = holder.join("|");
    this.#votes.withheld(node.index);
    this.#decide();
  }

  #withoutVote(node: RedlockNode): void {
    this.#outdated = true;
    this.#withhold(node, "it is not allowed to vote yet");
  }

  #withhold(node: RedlockNode, why: string): void {
    this.#silent.set(node.index, why);
    this.#votes.withheld(node.index);
    this.#decide();
  }

  #decide(): void {
    // Late voters are raised as well, without waiting: it spares the next ballot a round trip.
    this.#raise();
    if (!this.#isOpen) return;
    const { state, token } = this.#votes;
    if (state === "open") return;
    this.#isOpen = false;
    if (this.#timeout !== undefined) this.#group.timeouts.remove(this.#timeout);
    if (state === "won" && token !== undefined) {
      this.#done(this.#clockFailure() ?? { state: "won", token, from: this.#from, voters: this.#voters });
    } else {
      this.#done(this.#lost());
    }
  }

  /** After an idle period, a wrong clock shows only when a later response can be compared with it. */
  #clockFailure(): BallotResult | undefined {
    const suspect = this.#group.nodes.find((node) => this.#voters.has(node.index) && !this.#group.isInStep(node));
    if (suspect === undefined) return undefined;
    const why = `${suspect.address}: its clock is out of sync`;
    return { state: "silent", why, highest: this.#highest, outdated: false };
  }

  #raise(): void {
    const { token } = this.#votes;
    const indices = this.#votes.toRaise();
    if (token === undefined || indices.length === 0) return;
    const { name, requestId } = this.#request;
    const args = [requestId, counterText(token)];
    for (const node of this.#group.nodes) {
      if (!indices.includes(node.index)) continue;
      node.eval(RAISE, [lockKey(name), NODE_KEY], [node.voteKey ?? "none", ...args]).then(
        ([verdict]) => this.#raised(node, verdict === "accepted"),
        () => this.#raised(node, false),
      );
    }
    if (this.#isOpen) this.#wait();
  }

  #raised(node: RedlockNode, accepted: boolean): void {
    if (accepted) this.#votes.accepted(node.index);
    else this.#votes.refused(node.index);
    this.#decide();
  }

  #lost(): BallotResult {
    const { nodes, settings } = this.#group;
    const highest = this.#highest;
    if (this.#silent.size > settings.nodes - settings.quorum) {
      const why = nodes.flatMap(({ index, address }) => {
        const reason = this.#silent.get(index);
        return reason === undefined ? [] : [`${address}: ${reason}`];
      });
      return { state: "silent", why: why.join("; "), highest, outdated: this.#outdated };
    }
    const lefts = [...this.#busy.values()].map(({ leftMs }) => leftMs).sort((left, right) => left - right);
    const missing = settings.quorum - this.#votes.votes;
    const votesOf = new Map<string, number>();
    for (const { channel } of this.#busy.values()) votesOf.set(channel, (votesOf.get(channel) ?? 0) + 1);
    // Nodes that have not answered may have voted for the process with the most votes.
    const unknown = settings.nodes - this.#votes.votes - this.#busy.size;
    const held = Math.max(0, ...votesOf.values()) + unknown >= settings.quorum;
    const freeInMs = missing > 0 ? (lefts[missing - 1] ?? lefts.at(-1) ?? 0) : 0;
    return { state: "busy", freeInMs, held, highest, holder: this.#holder };
  }
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
