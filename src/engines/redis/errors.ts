/** Errors of Redis as errors of an engine. */
import { ConfigError, EngineUnavailableError, HoldfastError } from "../../runtime/errors.ts";
import { RedisConfigError, RedisReplyError } from "../../clients/redis/index.ts";

/** Answers that stay the same until the operator changes something. */
const OPERATOR_ADVICE: Record<string, string> = {
  NOAUTH: "the Redis server wants a password, as in redis://:PASSWORD@HOST",
  WRONGPASS: "the Redis server refuses this user and password",
  NOPERM: "the Redis user may not do what the redis engine needs (docs/engines/redis.md has the least privileges)",
};

export function toEngineError(error: unknown): HoldfastError {
  if (error instanceof HoldfastError) return error;
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof RedisConfigError) return new ConfigError(message);
  if (error instanceof RedisReplyError) {
    const advice = OPERATOR_ADVICE[error.code];
    if (advice !== undefined) return new ConfigError(`${advice}: ${message}`);
    if (message.startsWith("ERR DB index")) return new ConfigError(`the Redis server has no such database: ${message}`);
  }
  return new EngineUnavailableError(`Redis: ${message}`, { cause: error });
}

/** Answers of a server that is not the master, or not any more. */
const REPLICA_CODES = new Set(["READONLY", "UNBLOCKED", "MASTERDOWN"]);

export function isFromReplica(error: unknown): boolean {
  return error instanceof RedisReplyError && REPLICA_CODES.has(error.code);
}
