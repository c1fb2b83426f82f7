/** The zookeeper engine: locks as ephemeral nodes of Apache ZooKeeper 3.6+. See docs/engines/zookeeper.md. */
import { systemClock, type Clock } from "../../runtime/clock.ts";
import type { Engine } from "../../core/contract/engine.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { checkKnown } from "../../config/known-options.ts";
import { type Acl, type AuthOptions, parseConnectionString, type TlsOptions } from "../../clients/zookeeper/index.ts";
import { ZooKeeperEngine } from "./engine.ts";
import { engineError } from "./errors.ts";
import { urlOptions } from "./url.ts";

export interface ZooKeeperOptions {
  /** `host:port,host:port`; port 2181 when none is given. */
  servers: string;
  /** The node below which the locks are kept. Made if missing. Default: "/holdfast". */
  root?: string | undefined;
  /**
   * True: a queue, first come, first served, all modes. False: everybody tries to create the same node; exclusive locks only, no
   * order. All processes that use a root must agree. Default: true.
   */
  fair?: boolean | undefined;
  /** How long the servers keep a session without a sign of life; the lease of every lock. Default: 30,000 ms; 1,000 … 3,600,000. */
  sessionTimeoutMs?: number | undefined;
  /**
   * For how long a server may go on answering after it has lost its leader: (syncLimit + 1) × tickTime. The lease is shorter by
   * this time. Default: asked of the servers (0 for a standalone one), 12,000 ms where they do not say.
   */
  syncLimitMs?: number | undefined;
  /** How long `connect`, or a new session after one that ended, may take. Default: 10,000 ms. */
  connectWithinMs?: number | undefined;
  /** Shown to the servers: `{ scheme: "digest", secret: "user:password" }`. */
  auth?: readonly AuthOptions[] | undefined;
  /** Rights on our nodes. Default: everything for those with the same `auth`, or for everybody when there is none. */
  acl?: Acl | undefined;
  tls?: TlsOptions | undefined;
  /** Default: this machine's clocks. */
  clock?: Clock | undefined;
}

const OPTIONS: readonly (keyof ZooKeeperOptions)[] = [
  "servers",
  "root",
  "fair",
  "sessionTimeoutMs",
  "syncLimitMs",
  "connectWithinMs",
  "auth",
  "acl",
  "tls",
  "clock",
];
const ROOT = /^(\/|(\/[^/]+)+)$/;
const MAX_ROOT_LENGTH = 1_000;

/**
 * Locks in ZooKeeper. Does no I/O yet. Errors: `ConfigError`.
 *
 * Cost: one round trip to lock, one to unlock; one watch event to hand over.
 * @example
 * import { connect } from "holdfast";
 * import { zookeeper } from "holdfast/engines/zookeeper";
 *
 * const locks = await connect(zookeeper({ servers: "localhost:2181", sessionTimeoutMs: 10_000 }));
 * await locks.close();
 */
export function zookeeper(options: ZooKeeperOptions): Engine {
  return zookeeperEngine(options);
}

/** The same, with its class. @internal */
export function zookeeperEngine(options: ZooKeeperOptions): ZooKeeperEngine {
  checkKnown(options, OPTIONS);
  const { servers, root = "/holdfast", fair = true, auth = [], acl, tls } = options;
  try {
    if (parseConnectionString(servers).chroot !== "") throw new ConfigError("servers has a path: set it as root");
  } catch (error) {
    throw engineError(error);
  }
  if (!ROOT.test(root) || root.length > MAX_ROOT_LENGTH)
    throw new ConfigError(
      `root must be a path such as /holdfast, not ${JSON.stringify(root.slice(0, MAX_ROOT_LENGTH))}`,
    );
  return new ZooKeeperEngine({
    clock: options.clock ?? systemClock,
    servers,
    root,
    fair,
    auth,
    acl,
    tls,
    sessionTimeoutMs: within("sessionTimeoutMs", options.sessionTimeoutMs ?? 30_000, 1_000, 3_600_000),
    syncLimitMs:
      options.syncLimitMs === undefined ? undefined : within("syncLimitMs", options.syncLimitMs, 0, 3_600_000),
    connectWithinMs: within("connectWithinMs", options.connectWithinMs ?? 10_000, 100, 3_600_000),
  });
}

/** The engine for `zookeeper://…`; see `urlOptions`. */
export function fromUrl(url: string): Engine {
  return zookeeper(urlOptions(url));
}

function within(name: string, value: number, least: number, most: number): number {
  if (Number.isFinite(value) && value >= least && value <= most) return value;
  throw new ConfigError(`${name} must be a number between ${least} and ${most}, not ${value}`);
}
