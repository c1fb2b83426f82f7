/** A naive lock on one Redis: a key with a timeout. */
import type { Lock } from "../increment.ts";

export interface Client {
  readonly name: string;
  send(command: [string, ...string[]]): Promise<unknown>;
  sleep(ms: number): Promise<void>;
}

export function redisLock(client: Client, leaseMs: number): Lock {
  return {
    async acquire() {
      while ((await client.send(["SET", "lock", client.name, "NX", "PX", `${leaseMs}`])) === null)
        await client.sleep(250);
      return undefined;
    },
    async release() {
      await client.send(["DEL", "lock"]);
    },
  };
}
