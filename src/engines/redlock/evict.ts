/** Revokes a lock on every node that stores its token. */
import { inspectMany } from "./inspect.ts";
import type { NodeGroup } from "./node-group.ts";
import { sendToQuorum } from "./quorum.ts";
import { CHANNEL_PREFIX, EVICT, lockKey, NODE_KEY, waitKey } from "./scripts.ts";

/** Evicts the holder of `name` with `token`. False if no node has it, or if the holder has another token. */
export async function evict(group: NodeGroup, name: string, token: bigint): Promise<boolean> {
  // Until its first renewal, a later holder can have this very counter on a node that missed a vote.
  const [queue] = await inspectMany(group, [name]);
  if ((queue?.[0]?.token ?? token) !== token) return false;
  const args = [String(token), String(group.settings.rememberMs), CHANNEL_PREFIX, name];
  let wasHeld = false;
  await sendToQuorum(group, async (node) => {
    const [evicted] = await node.eval(EVICT, [lockKey(name), waitKey(name), NODE_KEY], args);
    wasHeld ||= Number(evicted) === 1;
  });
  return wasHeld;
}
