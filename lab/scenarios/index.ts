/** All scenarios of the laboratory. */
import type { Scenario } from "../scenario.ts";
import { mysqlCrash } from "./mysql-crash.ts";
import { mysqlMonitor } from "./mysql-monitor.ts";
import { mysqlPolling } from "./mysql-polling.ts";
import { mysqlTimeout } from "./mysql-timeout.ts";
import { redisFailover } from "./redis-failover.ts";
import { redisPause } from "./redis-pause.ts";
import { redlockClock } from "./redlock-clock.ts";
import { redlockExpiry } from "./redlock-expiry.ts";
import { redlockRelease } from "./redlock-release.ts";
import { redlockRestart } from "./redlock-restart.ts";
import { zookeeperHerd } from "./zookeeper-herd.ts";
import { zookeeperPause } from "./zookeeper-pause.ts";

export const SCENARIOS: readonly Scenario[] = [
  mysqlPolling,
  mysqlCrash,
  mysqlMonitor,
  mysqlTimeout,
  redisPause,
  redisFailover,
  redlockRelease,
  redlockRestart,
  redlockClock,
  redlockExpiry,
  zookeeperHerd,
  zookeeperPause,
];
