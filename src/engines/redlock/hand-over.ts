/**
 * A lock passes from one process to another. On each node that has it, the record changes from the holder's request to one that
 * belongs to nobody and is named after the token, and from there to the request of whoever takes it over. A majority has to have
 * changed each time: so only one can take it over, and nobody else can have had the lock in between.
 */
import { instant, type Instant } from "../../runtime/clock.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { lockKey, NODE_KEY, PASS_ON } from "./scripts.ts";

export interface Passing {
  readonly name: string;
  /** Request ids. */
  readonly from: string;
  readonly to: string;
  /** Of the new holder, or of the one that hands over. */
  readonly token: bigint;
  readonly leaseMs: number;
  readonly client: string;
  /** Every node that is asked is added: the second request may have the lock there. */
  readonly askedNodes: AskedNodes;
}

export interface Passed {
  /** "refused": the first request does not have the lock any more. "silent": too few nodes have answered in time. */
  readonly state: "passed" | "refused" | "silent";
  /** The instant before anything was sent. */
  readonly from: Instant;
  /** The nodes on which the lock has passed on, by index; late ones are still added. */
  readonly nodes: ReadonlySet<number>;
}

/** So often a passing is tried: it may be repeated with the same effect. */
export const TRIES = 3;

/** The request that has the lock while it is on its way. */
export function handedOverId(token: bigint): string {
  return `handed-over.${token}`;
}

/** Asks all nodes; the first ones decide. Never rejects. One round trip. */
export function passOn(group: NodeGroup, passing: Passing): Promise<Passed> {
  const { alarms, clock, settings } = group;
  const from = instant(clock);
  const nodes = new Set<number>();
  let [refused, unanswered] = [0, group.nodes.length];
  return new Promise((resolve) => {
    const end = (state: Passed["state"]): void => {
      alarm.cancel();
      resolve({ state, from, nodes });
    };
    const waitMs = Math.max(settings.nodeTimeoutMs, passing.leaseMs / 6);
    const alarm = alarms.set(from.monoMs + waitMs, () => end("silent"));
    for (const node of group.nodes) {
      void ask(group, node, passing).then((answer) => {
        unanswered--;
        if (answer === "passed" && group.isInStep(node)) nodes.add(node.index);
        if (answer === "refused") refused++;
        if (nodes.size >= settings.quorum) end("passed");
        else if (refused > settings.nodes - settings.quorum) end("refused");
        else if (unanswered === 0) end("silent");
      });
    }
  });
}

async function ask(group: NodeGroup, node: RedlockNode, passing: Passing): Promise<unknown> {
  const { name, from, to, token, leaseMs, client, askedNodes } = passing;
  const { voteKey } = node;
  if (voteKey === undefined) return "no-vote";
  const keys = [lockKey(name), NODE_KEY];
  const args = [String(group.settings.rememberMs), from, to, String(token).padStart(16, "0"), String(leaseMs), client];
  askedNodes.asked(node);
  try {
    const [verdict] = await node.eval(PASS_ON, keys, [voteKey, ...args]);
    if (verdict === "no-vote") node.refusedVote(voteKey);
    return verdict;
  } catch {
    return "silent";
  } finally {
    askedNodes.answered(node);
  }
}
