/** A run of the simulation as data, so that it can be generated from a seed, shrunk and printed. */
import type { Weather } from "../../engine-kit/simulation/network.ts";

/** A number is a semaphore's permits. */
export type Kind = "mutex" | "read" | "write" | number;

export interface LockStep {
  readonly do: "lock";
  readonly client: number;
  readonly kind: Kind;
  readonly name: number;
  readonly holdMs: number;
  /** Null waits forever; 0 is `tryAcquire`. */
  readonly waitMs: number | null;
  readonly ttlMs?: number;
  readonly minHoldMs?: number;
  /** Uses `request` with a callback instead of a handle. */
  readonly scoped?: boolean;
  /** Makes this many requests in one turn of the event loop. */
  readonly count?: number;
  /** Acquires the lock again after each release, for this long. */
  readonly repeatMs?: number;
  readonly renewals?: readonly { readonly afterMs: number; readonly ttlMs: number }[];
  /** Instead of releasing, the holder transfers the lock, and competes with this client to take it over. */
  readonly transferTo?: number;
  /** A new process connects, performs the step and exits. `client` then tries to acquire the lock. */
  readonly visitor?: boolean;
  /** This many new processes perform the step instead of `client`, one every `everyProcessMs`. */
  readonly processes?: number;
  readonly everyProcessMs?: number;
}

export type Work =
  | LockStep
  | { do: "set"; client: number; names: readonly number[]; shared: boolean; holdMs: number; waitMs: number | null }
  /** Campaigns for `forMs`, and resigns each term after `termMs`. */
  | { do: "lead"; client: number; termMs: number; forMs: number }
  | { do: "observe"; client: number; forMs: number }
  | { do: "read"; client: number; name: number; via: "name" | "list" | "leader" }
  | { do: "evict"; client: number; name: number; graceMs: number }
  | { do: "job"; client: number; runKey: string | undefined; holdMs: number }
  /** A lock of `holdfast/redlock`. */
  | { do: "compat"; client: number; name: number; legacyKeys: boolean; ttlMs: number; holdMs: number };

export type Fault =
  | { do: "pause"; client: number; ms: number }
  | { do: "kill"; client: number }
  /** The client reads its sockets only every `everyMs` from now on. */
  | { do: "busy"; client: number; everyMs: number }
  /** From now on, this share of messages takes up to `upToMs`. */
  | { do: "jitter"; share: number; upToMs: number }
  /** From now on, every message takes this much longer. */
  | { do: "latency"; oneWayMs: number }
  /** Closes the client's connections. */
  | { do: "reset"; client: number }
  /** The client's subscriber connections die without notice. */
  | { do: "deafen"; client: number }
  /** A stall delays the open connections; a partition also delays new ones. */
  | { do: "stall" | "partition"; client: number; server: number; ms: number }
  /** The server is frozen, is a replica, rejects the password or is at `maxclients` for `ms`. */
  | { do: "freeze" | "demote" | "rejectLogin" | "rejectClients"; server: number; ms: number }
  /** The server is down for `ms`. It loses its data if the shape says so. */
  | { do: "restart"; server: number; ms?: number; maxSessionMs?: number }
  /** The server loses all its data. A flush ends no connection. */
  | { do: "restartEmpty" | "flush"; server: number }
  /**
   * A replica that lacks the writes of the last `lagMs` replaces the server. The former primary serves each of its open
   * connections for up to `servesMs` more.
   */
  | { do: "failover"; server: number; lagMs: number; servesMs?: number };

export type Step = { readonly atMs: number } & (Work | Fault);

/** The configuration of the deployment and its clients. Each world reads the fields that apply to it. */
export interface Setup {
  /** Short leases and timeouts produce many expiries and races. With default ones, the tight checks apply. */
  readonly leases: "short" | "default";
  readonly servers?: number;
  /** The offset of each client's wall clock. */
  readonly skewsMs?: readonly number[];
  readonly lazy?: boolean;
  /** Redis: half of the clients name this database in their options, and the others call `select()`. */
  readonly database?: number;
  /** Redlock: the nodes keep their data in a restart. */
  readonly persistent?: boolean;
  readonly durableNodes?: boolean;
  /** Redlock: half of the clients use other host names for the same nodes. */
  readonly aliases?: boolean;
  /** The clients use `holdfast/redlock` only. */
  readonly compat?: boolean;
  /** ZooKeeper: one DNS name resolves to all members. */
  readonly oneName?: boolean;
  readonly unfair?: boolean;
  /** Record engine: which watchers the store notifies, and the resolution of its clock. */
  readonly watch?: "all" | "addressed" | "none";
  readonly clockStepMs?: number;
  /** Record engine: half of the clients use a second server, whose clock is this far ahead. */
  readonly serverSkewMs?: number;
}

export interface Program {
  /** Determines what the program leaves open: latencies, losses and clock rates. */
  readonly seed: number;
  /** Default: short leases. */
  readonly setup?: Setup;
  readonly weather: Weather;
  readonly steps: readonly Step[];
}

export const FAIR_WEATHER: Weather = { lost: 0, doubled: 0, lostWakeups: 0, slow: 0, slowMs: 0 };

export function isFair({ lost, doubled, lostWakeups, slow }: Weather): boolean {
  return lost === 0 && doubled === 0 && lostWakeups === 0 && slow === 0;
}

export function nameOf(index: number): string {
  return `name-${index}`;
}

/** One line per step. */
export function describeProgram({ seed, setup, weather, steps }: Program): string {
  const network = isFair(weather) ? "reliable network" : `network ${JSON.stringify(weather)}`;
  return [
    `seed ${seed}, ${JSON.stringify(setup ?? {})}, ${network}`,
    ...steps.map((step) => `${String(step.atMs).padStart(6)} ms  ${describeStep(step)}`),
  ].join("\n");
}

export function describeStep({ do: verb, client, ...details }: Step & { client?: number }): string {
  const fields = Object.entries(details).filter(([key, value]) => key !== "atMs" && (value ?? false) !== false);
  const words = [verb, ...fields.map(([key, value]) => `${key}=${JSON.stringify(value).replaceAll('"', "")}`)];
  return [...(client === undefined ? [] : [`client-${client}`]), ...words].join(" ");
}
