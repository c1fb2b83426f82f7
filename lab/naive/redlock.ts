/** The five steps of a naive Redlock. */
import type { Lock } from "../increment.ts";

export interface Node {
  send(command: [string, ...string[]]): Promise<unknown>;
}

export interface NodeClient {
  readonly name: string;
  readonly nodes: readonly Node[];
  readonly now: () => number;
  readonly sleep: (ms: number) => Promise<void>;
}

const NODE_TIMEOUT_MS = 50;
const DELETE_OWN = 'if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0';

export function redlock({ name, nodes, now, sleep }: NodeClient, leaseMs: number, releases: "all" | "granted"): Lock {
  let granted: Node[] = [];
  const release = async (): Promise<void> => {
    const asked = releases === "all" ? nodes : granted;
    await Promise.all(
      asked.map((node) => Promise.race([node.send(["EVAL", DELETE_OWN, "1", "lock", name]), sleep(NODE_TIMEOUT_MS)])),
    );
  };
  return {
    async acquire() {
      for (;;) {
        const startedMs = now(); // step 1
        granted = [];
        // Step 2: try the nodes in sequence, with a short timeout for each.
        for (const node of nodes) {
          const answer = node.send(["SET", "lock", name, "NX", "PX", `${leaseMs}`]);
          if ((await Promise.race([answer, sleep(NODE_TIMEOUT_MS)])) === "OK") granted.push(node);
        }
        // Steps 3 and 4: check for a majority and a remaining lease. The lease is not checked again during the work.
        const leftMs = leaseMs - (now() - startedMs);
        if (granted.length > nodes.length / 2 && leftMs > 0) return undefined;
        await release(); // step 5
        await sleep(250);
      }
    },
    release,
  };
}
