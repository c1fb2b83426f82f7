/** A naive lock in a MySQL table: the client that writes its name into the free field has the lock. */
import type { Lock } from "../increment.ts";

export interface TableClient {
  readonly name: string;
  query(sql: string, ...values: readonly (string | number)[]): Promise<unknown>;
  sleep(ms: number): Promise<void>;
}

export function mysqlLock(client: TableClient, pollMs: number): Lock {
  return {
    async acquire() {
      for (;;) {
        const owner = await client.query("SELECT owner FROM locks");
        if (owner === null) {
          const changed = await client.query("UPDATE locks SET owner = ? WHERE owner IS NULL", client.name);
          if (changed === 1) return undefined;
        }
        await client.sleep(pollMs);
      }
    },
    async release() {
      await client.query("UPDATE locks SET owner = NULL");
    },
  };
}
