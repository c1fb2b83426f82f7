/** The clients of every supported driver version fit `AnyRedisClient`. Checked by the compiler, never run. */
import type * as ioredis6 from "ioredis";
import type * as ioredis5 from "ioredis5";
import type * as redis6 from "redis";
import type * as redis4 from "redis4";
import type * as redis5 from "redis5";
import type { AnyRedisClient } from "../../src/engines/redis/index.ts";

export const fit = (
  ioredis: ioredis5.Redis | ioredis6.Redis | ioredis5.Cluster | ioredis6.Cluster,
  client: ReturnType<typeof redis4.createClient | typeof redis5.createClient | typeof redis6.createClient>,
  cluster: ReturnType<typeof redis4.createCluster | typeof redis5.createCluster | typeof redis6.createCluster>,
  sentinel: ReturnType<typeof redis5.createSentinel | typeof redis6.createSentinel>,
): AnyRedisClient[] => [ioredis, client, cluster, sentinel];
