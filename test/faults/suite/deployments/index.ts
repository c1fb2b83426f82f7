/** Every engine of the suite, by the name that `--engine` takes. */
import type { StartDeployment } from "../deployment.ts";
import { dynamodbDeployment } from "./dynamodb.ts";
import { kubernetesDeployment } from "./kubernetes.ts";
import { memoryDeployment } from "./memory.ts";
import { mongodbDeployment, mongodbReplicaSetDeployment } from "./mongodb.ts";
import { mysqlFailoverDeployment } from "./mysql-failover.ts";
import { mysqlGaleraDeployment } from "./mysql-galera.ts";
import { mysqlRecoveryDeployment } from "./mysql-recovery.ts";
import { mysqlDeployment } from "./mysql.ts";
import { postgresRecoveryDeployment } from "./postgres-recovery.ts";
import { postgresStandbyDeployment } from "./postgres-standby.ts";
import { postgresDeployment } from "./postgres.ts";
import { redisCacheDeployment } from "./redis-cache.ts";
import { redisClusterDeployment } from "./redis-cluster.ts";
import { redisFailoverDeployment } from "./redis-failover.ts";
import { clusterRecoveryDeployment, redisRecoveryDeployment, sentinelRecoveryDeployment } from "./redis-recovery.ts";
import { redisScalingDeployment } from "./redis-scaling.ts";
import { redisDeployment } from "./redis.ts";
import { redlockDeployment } from "./redlock.ts";
import { sqliteDeployment } from "./sqlite.ts";
import { zookeeperDeployment } from "./zookeeper.ts";

export const DEPLOYMENTS: Readonly<Record<string, StartDeployment>> = {
  memory: (_, scenario) => memoryDeployment({}, scenario),
  sqlite: sqliteDeployment,
  redis: redisDeployment,
  "redis-cache": (_, scenario) => redisCacheDeployment(scenario),
  "redis-cluster": redisClusterDeployment,
  "redis-scaling": redisScalingDeployment,
  "redis-failover": (random, scenario) => redisFailoverDeployment(1, random, scenario),
  "redis-failover-unconfirmed": (random, scenario) => redisFailoverDeployment(0, random, scenario),
  mongodb: mongodbDeployment,
  "mongodb-replica-set": mongodbReplicaSetDeployment,
  mysql: mysqlDeployment,
  "mysql-failover": mysqlFailoverDeployment,
  "mysql-galera": mysqlGaleraDeployment,
  postgres: postgresDeployment,
  "postgres-standby": postgresStandbyDeployment,
  redlock: (random, scenario) => redlockDeployment(5, random, scenario),
  "redlock-3": (random, scenario) => redlockDeployment(3, random, scenario),
  zookeeper: zookeeperDeployment,
  dynamodb: dynamodbDeployment,
  kubernetes: kubernetesDeployment,
};

/** The deployments of the recovery scenarios. They replicate asynchronously. */
export const RECOVERY_DEPLOYMENTS: Readonly<Record<string, StartDeployment>> = {
  redis: redisRecoveryDeployment,
  "redis-failover-unconfirmed": sentinelRecoveryDeployment,
  "redis-cluster": clusterRecoveryDeployment,
  postgres: postgresRecoveryDeployment,
  mysql: mysqlRecoveryDeployment,
};
