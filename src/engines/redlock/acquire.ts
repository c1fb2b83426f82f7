/**
 * One attempt to acquire a lock, decided by the first majority to respond. It takes one round trip, or two if counters
 * must be raised. Leases follow Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/), and
 * the token is agreed like a Paxos attempt number. See internals/design/redlock.md.
 */
import { messageOf, RedisOutcomeUnknownError } from "../../clients/redis/errors.ts";
import type { AwaitedReply } from "../../runtime/timeouts.ts";
import { instant, type Instant } from "../../runtime/clock.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode, VoteCall } from "./node.ts";
import { counterText, lockKey, NODE_KEY, RAISE } from "./scripts.ts";
import { undecidedMs } from "./options.ts";
import { VoteCount } from "./vote-count.ts";

export interface AttemptRequest {
  readonly name: string;
  readonly requestId: string;
  /** The length of the lease on the nodes. */
  readonly leaseMs: number;
  /** JSON, shown by `query()`. */
  readonly client: string;
  /** Collects every node that receives the request, because each may have voted. */
  readonly askedNodes: AskedNodes;
}

interface Majority {
  readonly state: "won";
  readonly token: number;
  /** The instant before anything was sent. */
  readonly from: Instant;
  /** The indices of the nodes that store the token. Those whose votes arrive later are still added. */
  readonly voters: ReadonlySet<number>;
}

export type AttemptResult =
  | Majority
  /**
   * `held` is false if the votes may be split between requests that will all retry. `holder` is a client, as JSON.
   * `channels` identify the processes that have the other votes.
   */
  | { readonly state: "busy"; readonly held: boolean; readonly holder?: string; readonly channels: readonly string[] }
  /** Too few nodes voted. `outdated`: some are connected but may not vote, which may change at any moment. */
  | { readonly state: "silent"; readonly why: string; readonly outdated: boolean };

export class QuorumAttempt {
  readonly #group: NodeGroup;
  readonly #request: AttemptRequest;
  readonly #votes: VoteCount;
  /** For each node that voted for another request, the age of that vote and the request's wake-up channel. */
  readonly #busy = new Map<number, { ageMs: number; channel: string }>();
  /** Why nodes did not vote at all. */
  readonly #silent = new Map<number, string>();
  readonly #done: (result: AttemptResult) => void;
  readonly #from: Instant;
  readonly #voters = new Set<number>();
  #timeout: AwaitedReply | undefined;
  #isOpen = true;
  #holder = "";
  #outdated = false;

  private constructor(group: NodeGroup, request: AttemptRequest, done: (result: AttemptResult) => void) {
    this.#group = group;
    this.#request = request;
    this.#done = done;
    this.#votes = new VoteCount(group.settings.nodes, group.settings.quorum);
    this.#from = instant(group.clock);
  }

  /** Never rejects. Unless the attempt is won, the caller must release the votes. */
  static run(group: NodeGroup, request: AttemptRequest): Promise<AttemptResult> {
    return new Promise((resolve) => new QuorumAttempt(group, request, resolve).#start());
  }

  #start(): void {
    const { nodes } = this.#group;
    const { name, requestId, leaseMs, client, askedNodes } = this.#request;
    const key = lockKey(name);
    const keepMs = leaseMs + this.#group.settings.rememberMs;
    // The clock of this client may be wrong, and a token that is ahead of the nodes' clocks would not survive their
    // data.
    const proposal = Math.floor(this.#group.nodeTimeMs(this.#from.monoMs) * 1_000);
    const args = [`${requestId}|`, String(keepMs), counterText(proposal), `${leaseMs}||${client}`];
    const able: RedlockNode[] = [];
    for (const node of nodes) {
      if (node.hasVote) able.push(node);
      else if (node.connected) this.#withoutVote(node);
      else this.#withhold(node, node.connection.lastError);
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
          if (error instanceof RedisOutcomeUnknownError) askedNodes.abandoned(node);
          askedNodes.answered(node);
          this.#withhold(node, messageOf(error));
        },
      };
      askedNodes.asked(node);
      node.call(call);
    }
    this.#wait();
  }

  /** Nodes that have not responded within `nodeTimeoutMs` do not count in this attempt. */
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
      // A busy node is still responding to earlier commands.
      if (node.isAnswering && tookMs < this.#request.leaseMs / 3) continue;
      // This voter has not confirmed that it raised its counter.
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
      if (!this.#group.isInStep(node)) return this.#withhold(node, "its clock is out of sync");
      if (vote <= (this.#votes.token ?? Infinity)) this.#voters.add(node.index);
      this.#votes.voted(node.index, vote);
      return this.#decide();
    }
    const [verdict, ageMs, channel = "", ...holder] = answer.split("|");
    if (verdict === "no-vote") return this.#withoutVote(node);
    if (verdict !== "busy") return this.#withhold(node, "the token counter of this lock is exhausted");
    this.#busy.set(node.index, { ageMs: Number(ageMs), channel });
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
    // Late voters are raised as well, without waiting: it spares the next attempt a round trip.
    this.#raise();
    if (!this.#isOpen) return;
    const { state, token } = this.#votes;
    if (state === "open" || (state === "lost" && this.#awaitsHolder())) return;
    this.#isOpen = false;
    if (this.#timeout !== undefined) this.#group.timeouts.remove(this.#timeout);
    if (state === "won" && token !== undefined) {
      this.#done(this.#clockFailure() ?? { state: "won", token, from: this.#from, voters: this.#voters });
    } else {
      this.#done(this.#lost());
    }
  }

  /** After an idle period, a wrong clock shows only when a later response can be compared with it. */
  #clockFailure(): AttemptResult | undefined {
    const suspect = this.#group.nodes.find((node) => this.#voters.has(node.index) && !this.#group.isInStep(node));
    if (suspect === undefined) return undefined;
    const why = `${suspect.address}: its clock is out of sync`;
    return { state: "silent", why, outdated: false };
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
    if (!accepted && !this.#isOpen) this.#voters.delete(node.index);
    this.#decide();
  }

  /** Whether the outstanding responses can still show that another request holds the lock. */
  #awaitsHolder(): boolean {
    const { nodes, quorum } = this.#group.settings;
    const answered = this.#group.nodes.filter(
      ({ index }) => this.#busy.has(index) || this.#silent.has(index) || this.#votes.hasVoted(index),
    );
    return answered.length < nodes && this.#silent.size <= nodes - quorum && !this.#isHeld();
  }

  /**
   * Nodes that did not respond may complete another request's majority. That is assumed only of a request that is too
   * old to be a competing attempt; otherwise two competitors could each take the other for the holder.
   */
  #isHeld(): boolean {
    const { settings } = this.#group;
    const unknown = settings.nodes - this.#votes.votes - this.#busy.size;
    return [...Map.groupBy(this.#busy.values(), ({ channel }) => channel).values()].some((votes) => {
      const isDecided = votes.some(({ ageMs }) => ageMs >= undecidedMs(settings));
      return votes.length + (isDecided ? unknown : 0) >= settings.quorum;
    });
  }

  #lost(): AttemptResult {
    const { nodes, settings } = this.#group;
    if (this.#silent.size <= settings.nodes - settings.quorum) {
      const channels = Array.from(this.#busy.values(), ({ channel }) => channel);
      return { state: "busy", held: this.#isHeld(), holder: this.#holder, channels };
    }
    const why = nodes.flatMap(({ index, address }) => {
      const reason = this.#silent.get(index);
      return reason === undefined ? [] : [`${address}: ${reason}`];
    });
    return { state: "silent", why: why.join("; "), outdated: this.#outdated };
  }
}
