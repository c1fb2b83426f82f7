/** Renewals of one turn travel together: one command to each node, however many locks are renewed. */
import { instant, type Clock, type Instant, type Timer } from "../../runtime/clock.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { lockKey, NODE_KEY, RENEW } from "./scripts.ts";

export interface Renewal {
  readonly name: string;
  readonly requestId: string;
  readonly leaseMs: number;
  readonly token: bigint;
  readonly client: string;
  /** Every node that is asked is added: it may have set the lock again. */
  readonly askedNodes: AskedNodes;
}

/** What one node said: see renew.lua. "silent": it did not answer, or has no vote. */
export type NodeAnswer = "held" | "joined" | "missing" | "evicted" | "lost" | "silent";

export interface RenewalResult {
  /** The instant before anything was sent. */
  readonly from: Instant;
  /** By the nodes' index. */
  readonly answers: readonly NodeAnswer[];
}

interface Waiting {
  readonly renewal: Renewal;
  readonly answers: NodeAnswer[];
  readonly resolve: (result: RenewalResult) => void;
}

/** At most this many renewals travel in one command. */
const LARGEST_BATCH = 200;

export class Renewals {
  readonly #group: NodeGroup;
  readonly #clock: Clock;
  #waiting: Waiting[] = [];

  constructor(group: NodeGroup) {
    this.#group = group;
    this.#clock = group.clock;
  }

  /** Asks all nodes, with the batch of this turn of the event loop. Never rejects. One round trip. */
  renew(renewal: Renewal): Promise<RenewalResult> {
    return new Promise((resolve) => {
      const answers = this.#group.nodes.map((): NodeAnswer => "silent");
      this.#waiting.push({ renewal, answers, resolve });
      if (this.#waiting.length === 1) queueMicrotask(() => this.#send());
    });
  }

  #send(): void {
    // What was released in this same turn is not asked for: it would be set again.
    const waiting = this.#waiting.filter(({ renewal, answers, resolve }) => {
      if (renewal.askedNodes.released) resolve({ from: instant(this.#clock), answers });
      return !renewal.askedNodes.released;
    });
    this.#waiting = [];
    for (let from = 0; from < waiting.length; from += LARGEST_BATCH) {
      this.#round(waiting.slice(from, from + LARGEST_BATCH));
    }
  }

  /** Ends when all nodes have answered, or when their time is over: a renewal is in no hurry, and every answer counts. */
  #round(batch: readonly Waiting[]): void {
    const { nodes, settings } = this.#group;
    const from = instant(this.#clock);
    const end = (): void => {
      timer.cancel();
      for (const { answers, resolve } of batch) resolve({ from, answers });
    };
    const longestMs = Math.min(...batch.map(({ renewal }) => renewal.leaseMs)) / 6;
    const unanswered = new Set(nodes);
    const late = (): void => {
      // A node with much to do answers others meanwhile, and us in our turn.
      const waits = this.#clock.monotonicMs() - from.monoMs < longestMs;
      if (waits && [...unanswered].some((node) => node.isAnswering)) wait();
      else end();
    };
    let timer: Timer;
    const wait = (): void => {
      timer = this.#clock.after(settings.nodeTimeoutMs, () => {
        // After a blocked event loop the answers may be here, unread: one more turn.
        timer = this.#clock.after(0, late);
      });
    };
    wait();
    for (const node of nodes) {
      void this.#ask(node, batch).finally(() => {
        unanswered.delete(node);
        if (unanswered.size === 0) end();
      });
    }
  }

  async #ask(node: RedlockNode, batch: readonly Waiting[]): Promise<void> {
    const { settings } = this.#group;
    const { voteKey } = node;
    if (voteKey === undefined) return;
    // A node whose clock is out of step keeps what it has, but gets nothing new: it has no vote.
    const joins = this.#group.isInStep(node);
    const keys = [NODE_KEY, ...batch.map(({ renewal }) => lockKey(renewal.name))];
    const args = batch.flatMap(({ renewal }) => [
      renewal.requestId,
      String(renewal.leaseMs),
      joins ? String(renewal.token) : "0",
      renewal.client,
    ]);
    const common = [voteKey, String(settings.rememberMs)];
    for (const { renewal } of batch) renewal.askedNodes.asked(node);
    try {
      const reply = await node.eval(RENEW, keys, [...common, ...args]).finally(() => {
        for (const { renewal } of batch) renewal.askedNodes.answered(node);
      });
      if (reply[0] === "no-vote") {
        node.refusedVote(voteKey);
        return;
      }
      const counts = this.#group.isInStep(node);
      for (const [index, { answers }] of batch.entries()) {
        const answer = reply[3 + index] as NodeAnswer;
        if (counts || answer !== "held") answers[node.index] = answer;
      }
    } catch {
      // Silent: the next round asks again.
    }
  }
}
