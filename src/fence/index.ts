/**
 * `holdfast/fence`: fences let a resource reject writes from a stale holder. Call `enter` before the first read, send
 * the token with every write, and use exclusive locks.
 */
export { StaleTokenError } from "../runtime/errors.ts";
export type { SqlAdapter } from "./adapters/adapter.ts";
export { fencedTransaction, type TransactionEvent } from "./fenced-transaction.ts";
export { FENCING_HEADER, fencingHeaders, httpFence, type HttpFence, type HttpFenceOptions } from "./http.ts";
export { adapters } from "./libraries/index.ts";
export type { FenceOptions, Fencing, Mark } from "./mark/mark.ts";
export { memoryFence, type MemoryFence, type MemoryFenceOptions } from "./memory.ts";
export {
  redisFence,
  type IoredisScripting,
  type NodeRedisScripting,
  type RedisFence,
  type RedisFenceOptions,
} from "./redis.ts";
export { sqlFence, type SqlFence, type SqlFenceOptions } from "./sql/fence.ts";
export type { SqlDialect, SqlQuery } from "./sql/statements.ts";
export { lockForTransaction, type TransactionLockOptions } from "./transaction/lock.ts";
export type { FencedTransactionOptions, TransactionBody, TransactionResult } from "./transaction/options.ts";
export {
  zookeeperFence,
  type ZooKeeperEntry,
  type ZooKeeperFence,
  type ZooKeeperFenceOptions,
  type ZooKeeperTransactions,
} from "./zookeeper.ts";
