/** The libraries that are compared on each engine. */
import { ON_IOREDIS, RELEASES, THREADED } from "./holdfast.ts";
import type { Library } from "./library.ts";
import { MEMORY, SQLITE } from "./local.ts";
import { REDIS, REDLOCK } from "./redis.ts";
import { MYSQL, POSTGRES } from "./sql.ts";
import { ZOOKEEPER } from "./zookeeper.ts";

export const LIBRARIES: Readonly<Record<string, readonly Library[]>> = {
  memory: [...RELEASES, ...MEMORY],
  sqlite: [...RELEASES, THREADED, ...SQLITE],
  redis: [...RELEASES, ON_IOREDIS, ...REDIS],
  redlock: [...RELEASES, ...REDLOCK],
  postgres: [...RELEASES, ...POSTGRES],
  mysql: [...RELEASES, ...MYSQL],
  zookeeper: [...RELEASES, ...ZOOKEEPER],
};
