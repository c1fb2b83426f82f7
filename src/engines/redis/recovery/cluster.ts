/** The recovery of a Cluster, with one gate for each master. */
import type { NewConnection, RedisClient } from "../../../clients/redis/index.ts";
import type { RecoveryGate } from "../../../core/contract/recovery-gate.ts";
import { ClosedError, ConfigError } from "../../../runtime/errors.ts";
import { keyOf } from "../keys.ts";
import type { RecoveryOptions } from "./marker.ts";
import { Master } from "./master.ts";
import type { Recovery } from "./recovery.ts";

export class ClusterRecovery implements Recovery {
  readonly #redis: RedisClient;
  readonly #options: RecoveryOptions;
  readonly #closing = new AbortController();
  /** By address. */
  readonly #masters = new Map<string, Master>();
  /** The masters at the time of `open`. */
  #firstNodeIds: readonly string[] = [];

  constructor(redis: RedisClient, options: RecoveryOptions) {
    this.#redis = redis;
    this.#options = options;
    // The slot may belong to a promoted replica now, although the client's map does not show that yet.
    redis.onRedirection = (address) => this.#masters.get(address)?.gate.invalidate();
  }

  gateOf(name: string): RecoveryGate {
    return this.#masterOf(name).gate;
  }

  /** A restart or a failover ends the master's connection, and an idle client would never open another. */
  sinceLossMs(): number {
    const connected = this.#redis.connectedMasters();
    const ages = this.#redis.masters().map((address) => {
      const { gate } = this.#masterAt(address);
      if (!connected.includes(address) || gate.nextCheckAtMs === -Infinity) gate.prefetch();
      return gate.sinceLossMs();
    });
    return Math.min(...ages);
  }

  guardedMs(name: string): number | undefined {
    return this.#masterOf(name).guardedMs();
  }

  sealOf(key: string): readonly string[] {
    return this.#masters.get(this.#redis.masterOf(key))?.seal ?? [];
  }

  reopened(name: string, seal: readonly string[]): Promise<void> {
    return this.#masterOf(name).sealBroken(seal);
  }

  /** A master that cannot be checked now is checked before its first grant. */
  async open(): Promise<void> {
    const redis = this.#redis;
    this.#firstNodeIds = redis.masters().map((address) => redis.nodeIdOf(address));
    const nowMs = this.#options.clock.monotonicMs();
    const checks = redis.connectedMasters().map((address) => this.#masterAt(address).gate.refresh(nowMs));
    for (const outcome of await Promise.allSettled(checks)) {
      if (outcome.status === "rejected" && outcome.reason instanceof ConfigError) throw outcome.reason;
    }
  }

  /** The check is not awaited, because it needs this connection. It lets a holder report a restart in time. */
  async checkConnection({ address }: NewConnection): Promise<void> {
    void this.#masters.get(address)?.recheck();
  }

  async close(): Promise<void> {
    this.#closing.abort(new ClosedError());
  }

  #masterOf(name: string): Master {
    return this.#masterAt(this.#redis.masterOf(keyOf(this.#options.prefix, name)));
  }

  #masterAt(address: string): Master {
    const nodeId = this.#redis.nodeIdOf(address);
    const known = this.#masters.get(address);
    if (known?.nodeId === nodeId) return known;
    const current = this.#redis.masters();
    for (const each of this.#masters.keys()) if (!current.includes(each)) this.#masters.delete(each);
    const mayBeReplacement = this.#firstNodeIds.includes(nodeId);
    const master = new Master(this.#redis, address, mayBeReplacement, this.#options, this.#closing.signal);
    if (known !== undefined) master.succeed(known);
    this.#masters.set(address, master);
    return master;
  }
}
