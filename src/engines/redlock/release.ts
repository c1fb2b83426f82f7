/** Takes the votes back that the nodes have for one request. */
import type { ReleaseRetries } from "../../core/lease/release-retries.ts";
import type { AskedNodes } from "./asked-nodes.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import type { Proposals } from "./proposals.ts";
import { counterText, lockKey } from "./scripts.ts";
import type { VoteCall } from "./vote-runs.ts";

export interface Release {
  readonly name: string;
  readonly requestId: string;
  readonly askedNodes: AskedNodes;
  /** When the leases on the nodes end by themselves, on our monotonic clock. */
  readonly untilMs: number;
  /** The release mode; see vote.lua. A "drop" is sent with the next vote, so that no other request gets in between. */
  readonly mode: readonly ["" | "drop" | "wake"] | readonly ["next", proposal: string];
  /** Whether to release on a majority first. The other nodes follow with their next call, within 2 ms. */
  readonly inParts: boolean;
  /** Called for each node that gives the lock to a waiter. */
  readonly onHandoff?: (name: string) => void;
}

/** A request that has waited may have a claim, and its ballot may have cleared the record's mark that others are waiting. */
export function wakingMode(name: string, hasWaited: boolean, proposals: Proposals): Release["mode"] {
  return hasWaited ? ["next", counterText(proposals.next(name))] : ["wake"];
}

/**
 * Asks every node that was asked for a vote: one that did not answer may have voted as well. Resolves when a majority is free of the
 * request, which is enough for the next one; the rest goes on in the background until `untilMs`. Never rejects.
 */
export function releaseVotes(
  { nodes, settings }: NodeGroup,
  releases: ReleaseRetries,
  release: Release,
): Promise<void> {
  const { name, requestId, askedNodes, untilMs, mode, inParts } = release;
  const question = { key: lockKey(name), args: [`${requestId}|`, ...mode], release };
  const asked = askedNodes.size;
  /** Nodes that have not confirmed yet that they are free of the request. */
  const left = new Set(askedNodes.release());
  // A node whose deferred vote was cancelled may still have the vote of our previous request, so it does not count as free.
  const cancelled = asked - left.size;
  const missing = (): number => settings.quorum - (nodes.length - cancelled - left.size);
  return new Promise((resolve) => {
    const releaseAll = (): Promise<void> =>
      new Promise((released, failed) => {
        let unanswered = left.size;
        if (unanswered === 0) released();
        const answered = (node: RedlockNode, error?: unknown): void => {
          if (error === undefined) left.delete(node);
          if (missing() <= 0) resolve();
          if (--unanswered > 0) return;
          if (left.size === 0) released();
          else failed(error);
        };
        const [now, later] = inParts ? split(left, askedNodes, missing()) : [[...left], []];
        for (const node of now) releaseOn(node, question, mode[0] === "drop", (error) => answered(node, error));
        for (const node of later) releaseOn(node, question, true, (error) => answered(node, error));
      });
    void releases.release(releaseAll, untilMs).then(() => {
      resolve();
      // A frozen node executes a buffered vote when it resumes, and its lease starts only then.
      for (const node of left) node.callWhenConnected(question.key, question.args);
    });
  });
}

/** Selects `now` nodes to ask first, preferring those that have already responded. */
function split(nodes: ReadonlySet<RedlockNode>, askedNodes: AskedNodes, now: number): [RedlockNode[], RedlockNode[]] {
  const fast: RedlockNode[] = [];
  const slow: RedlockNode[] = [];
  for (const node of nodes) (fast.length < now && askedNodes.isAnswered(node) ? fast : slow).push(node);
  while (fast.length < now && slow.length > 0) fast.push(slow.shift() as RedlockNode);
  return [fast, slow];
}

interface Question {
  readonly key: string;
  readonly args: readonly string[];
  readonly release: Release;
}

function releaseOn(node: RedlockNode, question: Question, later: boolean, answered: (error?: unknown) => void): void {
  const { key, args, release } = question;
  const { askedNodes } = release;
  const call: VoteCall = {
    key,
    args,
    done: (answer) => {
      if (answer === "2") release.onHandoff?.(release.name);
      // Answers come in order. Only a vote that had to be sent again, because the node had forgotten the script, comes behind.
      if (askedNodes.isAnswered(node)) answered();
      else askedNodes.whenAnswered(node, () => releaseOn(node, question, false, answered));
    },
    failed: answered,
  };
  if (later) node.callLater(call);
  else node.call(call);
}
