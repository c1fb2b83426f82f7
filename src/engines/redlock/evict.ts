/** Revokes a lock on every node that stores its token. */
import type { NodeGroup } from "./node-group.ts";
import { sendToQuorum } from "./quorum.ts";
import { CHANNEL_PREFIX, EVICT, lockKey, NODE_KEY, waitKey } from "./scripts.ts";

/** Evicts the holder of `name` with `token`. False if no node has it. */
export async function evict(group: NodeGroup, name: string, token: bigint): Promise<boolean> {
  const args = [String(token), String(group.settings.rememberMs), CHANNEL_PREFIX, name];
  let wasHeld = false;
  await sendToQuorum(group, async (node) => {
    const [evicted] = await node.eval(EVICT, [lockKey(name), waitKey(name), NODE_KEY], args);
    wasHeld ||= Number(evicted) === 1;
  });
  return wasHeld;
}
