/** Runs scripts, with the engine's errors. Where the user wants it, also counts the replicas that have their effects. */
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { type RedisClient, type Script, sendAgain, type SendOptions } from "../../clients/redis/index.ts";
import { isFromReplica, toEngineError } from "./errors.ts";

export interface Replication {
  /** How many replicas must have a grant or a renewal before it counts. */
  readonly minReplicas: number;
  /** How long to wait for them. */
  readonly replicaTimeoutMs: number;
}

export interface Written {
  readonly reply: unknown;
  /** Whether `minReplicas` replicas have it. */
  readonly replicated: boolean;
}

export type Words = readonly [string, ...string[]];

export class ScriptRunner {
  readonly redis: RedisClient;
  readonly #replication: Replication;

  constructor(redis: RedisClient, replication: Replication) {
    this.redis = redis;
    this.#replication = replication;
  }

  /** Does not wait for replicas. Rejects with `EngineUnavailableError` or `ConfigError`. */
  run(script: Script, keys: Words, args: Words, options?: SendOptions): Promise<unknown> {
    return this.redis.run(script, keys, args, options).catch(this.#fail);
  }

  /** The same for what `sendAgain` may send twice. */
  runAgain(script: Script, keys: Words, args: Words): Promise<unknown> {
    return sendAgain(() => this.redis.run(script, keys, args)).catch(this.#fail);
  }

  /** For grants and renewals: waits for the replicas, if there are to be any. */
  runReplicated(script: Script, keys: Words, args: Words, options?: SendOptions): Promise<Written> {
    const { minReplicas, replicaTimeoutMs } = this.#replication;
    if (minReplicas === 0) return this.redis.run(script, keys, args, options).then(needsNoReplica, this.#fail);
    const wait = { replicas: minReplicas, waitMs: replicaTimeoutMs };
    return this.redis
      .runReplicated(script, keys, args, wait)
      .then(({ reply, replicas }) => ({ reply, replicated: replicas >= minReplicas }), this.#fail);
  }

  tooFewReplicas(): EngineUnavailableError {
    const { minReplicas, replicaTimeoutMs } = this.#replication;
    return new EngineUnavailableError(
      `Redis: fewer than ${minReplicas} replicas confirmed the write within ${replicaTimeoutMs} ms`,
    );
  }

  readonly #fail = (error: unknown): never => {
    if (isFromReplica(error)) this.redis.reset("this Redis server is not the master any more");
    throw toEngineError(error);
  };
}

function needsNoReplica(reply: unknown): Written {
  return { reply, replicated: true };
}
