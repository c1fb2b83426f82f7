/** The resolved options of the store. */
import type { RedisClient } from "../../clients/redis/index.ts";
import type { Clock } from "../../runtime/clock.ts";

export interface RedisStoreOptions {
  /** Creates a client that is not connected yet. */
  readonly connect: () => Promise<RedisClient>;
  readonly clock: Clock;
  readonly prefix: string;
  readonly rememberMs: number;
  readonly minReplicas: number;
  readonly replicaTimeoutMs: number;
}
