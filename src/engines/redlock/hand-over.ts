/**
 * Ownership transfer. Each node's record changes from the holder's request to a placeholder named after the token, and
 * then to the successor's request. Both steps need a majority, so there is one successor and no other holder in
 * between.
 */
import { Backoff } from "../../runtime/backoff.ts";
import { instant, type Instant } from "../../runtime/clock.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { lockKey, NODE_KEY, TRANSFER } from "./scripts.ts";
import { ReconnectAllowance } from "./reconnect-allowance.ts";

export interface Transfer {
  readonly name: string;
  /** Request ids. */
  readonly from: string;
  readonly to: string;
  /** The token of the successor, or of the holder that starts the transfer. */
  readonly token: bigint;
  readonly leaseMs: number;
  readonly client: string;
  /** Collects every node that receives the command, because it may have transferred the lock. */
  readonly askedNodes: AskedNodes;
}

export interface TransferResult {
  /**
   * "refused", "evicted": the first request no longer has the lock. "split": a majority responded, but no request has a
   * majority. "silent": too few nodes responded in time.
   */
  readonly state: "passed" | "refused" | "evicted" | "split" | "silent";
  /** The instant before anything was sent. */
  readonly from: Instant;
  /** The indices of the nodes that have transferred the lock. Late responses are still added. */
  readonly nodes: ReadonlySet<number>;
  /**
   * Another request that has or had the lock on enough nodes for a majority, together with those that did not respond.
   */
  readonly rival: string | undefined;
}

interface Reply {
  /** That of transfer.lua, or "silent". */
  readonly verdict: string;
  /** The request that took the lock over on this node, or else the one that has it. */
  readonly rival?: string | undefined;
}

const MIN_ROUNDS = 3;
const HANDED_OVER = "handed-over.";

/** The request id of a lock in transit. */
export function handedOverId(token: bigint): string {
  return HANDED_OVER + token;
}

export function isHandedOverId(requestId: string): boolean {
  return requestId.startsWith(HANDED_OVER);
}

/** One round trip, repeated while too few nodes respond. Never rejects. */
export async function transfer(group: NodeGroup, passing: Transfer): Promise<TransferResult> {
  let allowance: ReconnectAllowance | undefined;
  const backoff = new Backoff(group.clock, 20, 500);
  for (let rounds = 1; ; rounds++) {
    const passed = await round(group, passing);
    if (passed.state !== "silent") return passed;
    allowance ??= new ReconnectAllowance(group);
    if (!group.mayRecover(allowance) && rounds >= MIN_ROUNDS) return passed;
    await group.change(backoff.next());
  }
}

/** Needs no timer: the connection to a silent node times out. */
function round(group: NodeGroup, passing: Transfer): Promise<TransferResult> {
  const { nodes: total, quorum } = group.settings;
  const from = instant(group.clock);
  const nodes = new Set<number>();
  const replies: Reply[] = [];
  const count = (verdict: string): number => replies.filter((each) => each.verdict === verdict).length;
  return new Promise((resolve) => {
    const end = (state: TransferResult["state"]): void => {
      const rivals = replies.flatMap(({ rival }) => rival ?? []);
      const rival = rivals.find((id) => rivals.filter((each) => each === id).length + count("silent") >= quorum);
      resolve({ state, from, nodes, rival });
    };
    for (const node of group.nodes) {
      void ask(group, node, passing).then((reply) => {
        const { verdict } = reply;
        replies.push(reply);
        if (verdict === "passed") nodes.add(node.index);
        if (verdict === "evicted") end("evicted");
        else if (nodes.size >= quorum) end("passed");
        else if (count("free") > total - quorum) end("refused");
        else if (verdict.startsWith("taken") && count(verdict) >= quorum) end("refused");
        else if (replies.length < total) return;
        else end(total - count("silent") >= quorum ? "split" : "silent");
      });
    }
  });
}

async function ask(group: NodeGroup, node: RedlockNode, passing: Transfer): Promise<Reply> {
  const { name, from, to, token, leaseMs, client, askedNodes } = passing;
  if (!node.hasVote) return { verdict: "silent" };
  const args = [String(group.settings.rememberMs), from, to, String(token).padStart(16, "0"), String(leaseMs), client];
  askedNodes.asked(node);
  try {
    const [verdict = "", , , taker] = (await node.evalAsVoter(TRANSFER, [lockKey(name), NODE_KEY], args)).map(String);
    if (verdict === "passed" && !group.isInStep(node)) return { verdict: "silent" };
    return { verdict, rival: taker ?? verdict.split("|")[1] };
  } catch {
    return { verdict: "silent" };
  } finally {
    askedNodes.answered(node);
  }
}
