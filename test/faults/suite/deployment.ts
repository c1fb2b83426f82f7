/** Running servers, the faults and procedures that apply to them, and how to find what a run left behind. */
import type { Impact } from "../../../engine-kit/history/index.ts";
import type { DynamodbOptions } from "../../../src/engines/dynamodb/index.ts";
import type { KubernetesOptions } from "../../../src/engines/kubernetes/index.ts";
import type { MongodbOptions } from "../../../src/engines/mongodb/index.ts";
import type { MysqlOptions } from "../../../src/engines/mysql/index.ts";
import type { PostgresOptions } from "../../../src/engines/postgres/index.ts";
import type { RedisOptions } from "../../../src/engines/redis/index.ts";
import type { RedlockOptions } from "../../../src/engines/redlock/index.ts";
import type { SqliteOptions } from "../../../src/engines/sqlite/index.ts";
import type { ZooKeeperOptions } from "../../../src/engines/zookeeper/index.ts";
import type { Clock, Engine, Traits } from "../../../src/index.ts";
import type { Limit } from "./limits.ts";
import type { ProbeTarget } from "./probe/target.ts";
import type { SeededRandom } from "./random.ts";
import { product } from "./product.ts";
import type { Cause } from "./recoveries.ts";

/** A description of an engine that can be sent to another process. */
export type EngineSpec =
  | { readonly kind: "sqlite"; readonly options: SqliteOptions }
  | { readonly kind: "redis"; readonly options: RedisOptions }
  | { readonly kind: "redlock"; readonly options: RedlockOptions }
  | { readonly kind: "mongodb"; readonly options: MongodbOptions }
  | { readonly kind: "dynamodb"; readonly options: DynamodbOptions }
  | { readonly kind: "mysql"; readonly options: MysqlOptions }
  | { readonly kind: "postgres"; readonly options: PostgresOptions }
  | { readonly kind: "zookeeper"; readonly options: ZooKeeperOptions }
  | { readonly kind: "kubernetes"; readonly options: KubernetesOptions }
  /** One of the others, in a thread of its own. */
  | { readonly kind: "thread"; readonly options: EngineSpec };

/** Selects the connection that Redis and Redlock URLs use. Default: the built-in one. */
export const REDIS_CLIENT_VARIABLE = "HOLDFAST_FAULTS_REDIS_CLIENT";

export function withClient(url: string | URL = ""): string {
  const [text, client] = [String(url), process.env[REDIS_CLIENT_VARIABLE]];
  return client === undefined ? text : `${text}${text.includes("?") ? "&" : "?"}client=${client}`;
}

export function engineFor(spec: EngineSpec): Engine {
  if (spec.kind === "sqlite") return product("engines/sqlite").sqlite(spec.options);
  if (spec.kind === "redis")
    return product("engines/redis").redis({ ...spec.options, url: withClient(spec.options.url) });
  if (spec.kind === "redlock")
    return product("engines/redlock").redlock({ ...spec.options, urls: spec.options.urls?.map(withClient) });
  if (spec.kind === "mongodb") return product("engines/mongodb").mongodb(spec.options);
  if (spec.kind === "dynamodb") return product("engines/dynamodb").dynamodb(spec.options);
  if (spec.kind === "mysql") return product("engines/mysql").mysql(spec.options);
  if (spec.kind === "postgres") return product("engines/postgres").postgres(spec.options);
  if (spec.kind === "zookeeper") return product("engines/zookeeper").zookeeper(spec.options);
  if (spec.kind === "kubernetes") return product("engines/kubernetes").kubernetes(spec.options);
  const module = new URL("./thread-engine.ts", import.meta.url);
  module.searchParams.set("spec", JSON.stringify(spec.options));
  return product("thread").threaded(module, { maxBlockedMs: 60_000 });
}

/** The servers of `holdfast/redlock`. */
export interface CompatSpec {
  readonly urls: readonly string[];
  readonly maxTtlMs?: number;
}

/**
 * "crashes" and "blocked-loops" use short leases and timeouts. "maintenance" and "recovery" use the defaults.
 * "short-recovery" is "recovery" with a short lease and `recoveryMs`, and therefore with many more losses.
 * "long-leases" runs the deployment of "crashes" with a longer lease. "saturation" is "crashes" at the full load, and checks only safety.
 */
export const SCENARIOS = [
  "crashes",
  "maintenance",
  "recovery",
  "short-recovery",
  "long-leases",
  "saturation",
  "blocked-loops",
] as const;
export type Scenario = (typeof SCENARIOS)[number];

export const DEFAULT_TTL_MS = 30_000;

export function isRecovery(scenario: Scenario): boolean {
  return scenario === "recovery" || scenario === "short-recovery";
}

/** The lease of a recovery scenario. A short one must outlast the event, or no holder could be overlapped. */
export function recoveryTtlMs(scenario: Scenario, shortMs: number = 3_000): number {
  return scenario === "short-recovery" ? shortMs : DEFAULT_TTL_MS;
}

export type StartDeployment = (random: SeededRandom, scenario: Scenario) => Promise<Deployment>;

/** What a procedure can do apart from operating the servers. */
export interface Stage {
  readonly random: SeededRandom;
  /** Gives the clients `settleMs` to adapt, then requires every guarantee for `forMs` while the servers stay as they are. */
  steady(forMs: number, settleMs?: number): Promise<void>;
  pauseClient(forMs: number): Promise<void>;
  /** Runs `happen`, after which the store may withhold grants. After any other step it must not. */
  closing(cause: Cause, happen: () => Promise<unknown>): Promise<void>;
  /** Closes and replaces the clients one by one. From now on clients use `login`, or without it their original one. */
  replaceClients(login?: LoginChange): Promise<void>;
  /** Closes all clients, runs `work`, and starts new ones. */
  withoutClients(work: () => Promise<void>): Promise<void>;
}

/** A replacement in the JSON text of a client's configuration. */
export interface LoginChange {
  readonly from: string;
  readonly to: string;
}

/** An operator's procedure, or a degraded state. It leaves the servers healthy. */
export interface Procedure {
  /** In the plural: "switchovers". */
  readonly name: string;
  /** What clients may suffer outside its steady states. Default: "delay", so holders must keep their locks. */
  readonly impact?: "delay" | "outage";
  /** The limit that excuses two holders until the first steady state. */
  readonly limit?: Limit | undefined;
  run(stage: Stage): Promise<void>;
}

/** An event of the recovery scenarios. It leaves the servers healthy. */
export interface Incident {
  /** In the plural: "flushes". */
  readonly name: string;
  /** Why the store may withhold grants afterwards. Default: it has lost nothing, and must stay open. */
  readonly cause?: Cause;
  /** Whether one of the holders is unreachable until its lease has expired. Default: false. */
  readonly freezesHolder?: boolean;
  /** Whether the running holders must restore their locks, and the pause ends with their answers. Default: false. */
  readonly hasRollCall?: boolean;
  /** The lease of the holders and their contenders, as a multiple of the deployment's. Default: 1. */
  readonly leases?: number;
  /**
   * Runs before the holders acquire their locks, for example to interrupt replication. In a Cluster, it resolves to a
   * test for the names on the affected master.
   */
  prepare?(): Promise<((name: string) => boolean) | void>;
  /** Resolves when a server accepts writes again. */
  happen(): Promise<unknown>;
  /** If `happen` leaves the former primary serving its open connections, this ends it about a second later. */
  stopFormerPrimary?(): Promise<unknown>;
  /** Restores the redundancy. Clients must not notice. */
  repair?(): Promise<unknown>;
}

/** A state of the network in which every guarantee applies. */
export interface Condition {
  readonly name: string;
  /** Returns the function that ends it. */
  readonly begin: (random: SeededRandom) => () => void;
}

/** A fault of the servers or the network in the "crashes" scenario. */
export interface FaultKind {
  /** In the plural: "servers frozen". */
  readonly name: string;
  /**
   * What clients may suffer, however long the fault lasts. With "delay", requests may wait or fail but holders must keep
   * their locks. With "none", every guarantee applies. Default: "outage", in which holders may also lose their locks.
   * A function is called when the fault begins, with the configurations of the running clients.
   */
  readonly impact?: Impact | ((specs: readonly EngineSpec[]) => Impact);
  /** The limit that excuses S1, but not S2 or S3. A function is called when the fault has been undone. */
  readonly limit?: Limit | (() => Limit | undefined) | undefined;
  /** It may delete locks, job records and minimum holds. That alone does not excuse S1. */
  readonly losesData?: boolean;
  /** Why the store may withhold grants afterwards. Default: it must not. */
  readonly closes?: Cause;
  /** Every run begins with these, so that even the shortest one kills, freezes and restarts the servers. */
  readonly essential?: boolean;
  /** Whether it may happen now. Default: always. */
  readonly possible?: () => boolean;
  /** Injects the fault for about `forMs`, and undoes it. */
  run(forMs: number, random: SeededRandom): Promise<void>;
}

export interface Deployment {
  /** The name that `--engine` takes. */
  readonly engine: string;
  /** The servers and their settings, for reports. */
  readonly what: string;
  readonly traits: Traits;
  /** How clients in other processes connect; an engine of one process has `open` instead. */
  readonly spec?: EngineSpec;
  readonly open?: (clock: Clock) => Engine;
  readonly compat?: CompatSpec | undefined;
  /** The lease. On ZooKeeper, the lease of the session. */
  readonly ttlMs: number;
  /** The longest lease that the engine accepts, if it has a limit. */
  readonly maxTtlMs?: number;
  /** The most names in a burst, for a store that renews each name with a write of its own. */
  readonly maxBurst?: number;
  /** To how many servers a client sends each request. Default: 1. */
  readonly fanOut?: number;
  /** Workloads whose guarantees the faults of this run void. */
  readonly withoutWorkloads?: readonly string[];
  /** How long after its lease a crashed holder's lock may remain. */
  readonly roundingMs: number;
  /** How late the manual allows a minimum hold to end. Default: 0. */
  readonly minHoldLagMs?: number;
  readonly faults: readonly FaultKind[];
  readonly procedures: readonly Procedure[];
  /** In the order in which they happen. */
  readonly incidents?: readonly Incident[];
  /** The option of that name, if `spec` sets it. */
  readonly recoveryMs?: number;
  readonly conditions?: readonly Condition[];
  /** Problems that the deployment's own checks have found. */
  readonly complaints?: readonly string[];
  /** Whether a paused client keeps the others from using the store, where that is a documented limit. */
  isBlocked?(): Promise<boolean>;
  /** The current servers, for the probe. */
  servers(): readonly ProbeTarget[];
  /** Resolves when the servers have recovered. */
  serving(): Promise<void>;
  /** What remains in the store when no client holds or waits. It must be empty. */
  leftovers(): Promise<readonly string[]>;
  /** Ends the connections that belong to no running client, which `remains` would attribute to the closing clients. */
  endUnrelatedConnections?(): Promise<void>;
  /** What remains at the servers when all clients have closed. It must be empty. */
  remains(): Promise<readonly string[]>;
  /** The recent log output of each server, which is kept with the history of a failed run. */
  logs?(): readonly string[];
  stop(): Promise<void>;
}
