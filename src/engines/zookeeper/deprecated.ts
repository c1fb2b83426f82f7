/** Former option names of the ZooKeeper engine. */

export interface DeprecatedZooKeeperOptions {
  /** @deprecated Use `syncLimitMs`. */
  leaderLagMs?: number | undefined;
  /** @deprecated Use `connectTimeoutMs`. */
  connectWithinMs?: number | undefined;
}
