/** Operations outside the hot path that need responses from a majority of the nodes. */
import { Backoff } from "../../runtime/backoff.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { ReconnectAllowance } from "./reconnect-allowance.ts";

/**
 * Runs `ask`, which must be idempotent, on every node and resolves to the responses. It is repeated while stale
 * connections are being replaced. Rejects with `EngineUnavailableError` if fewer than a majority respond.
 */
export async function sendToQuorum<T>(group: NodeGroup, ask: (node: RedlockNode) => Promise<T>): Promise<T[]> {
  const { nodes, settings, clock } = group;
  const backoff = new Backoff(clock, 20, 500);
  let allowance: ReconnectAllowance | undefined;
  group.enter();
  try {
    for (;;) {
      await group.reconnected();
      const results = await Promise.allSettled(nodes.map(ask));
      const responses = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
      if (responses.length >= settings.quorum) return responses;
      const error = await group.configError();
      if (error !== undefined) throw error;
      allowance ??= new ReconnectAllowance(group);
      if (!group.mayRecover(allowance)) {
        const reasons = results.flatMap((result, index) =>
          result.status === "rejected" ? [`${nodes[index]?.address}: ${(result.reason as Error).message}`] : [],
        );
        throw new EngineUnavailableError(group.outage(reasons.join("; ")).message);
      }
      await group.change(backoff.next());
    }
  } finally {
    group.leave();
  }
}
