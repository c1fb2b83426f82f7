/** The naive monitor clears the field when its owner has held it for longer than the timeout. */
import type { TableClient } from "./mysql-lock.ts";

export async function monitor(client: TableClient, timeoutMs: number): Promise<void> {
  for (;;) {
    await client.query("UPDATE locks SET owner = NULL WHERE taken_at < NOW(3) - INTERVAL ? SECOND", timeoutMs / 1_000);
    await client.sleep(250);
  }
}
