/** The libraries that are compared on each engine. */
import { PREVIOUS_LIBRARY, THREADED, WITH_CONTROL } from "./holdfast.ts";
import type { Library } from "./library.ts";
import { SQLITE } from "./local.ts";
import { REDIS, REDLOCK } from "./redis.ts";
import { MYSQL, POSTGRES } from "./sql.ts";
import { ZOOKEEPER } from "./zookeeper.ts";

export const LIBRARIES: Readonly<Record<string, readonly Library[]>> = {
  memory: [...WITH_CONTROL, PREVIOUS_LIBRARY],
  sqlite: [...WITH_CONTROL, THREADED, ...SQLITE],
  redis: [...WITH_CONTROL, ...REDIS],
  "redis-durable": [...WITH_CONTROL, ...REDIS],
  redlock: [...WITH_CONTROL, ...REDLOCK],
  postgres: [...WITH_CONTROL, ...POSTGRES],
  mysql: [...WITH_CONTROL, ...MYSQL],
  zookeeper: [...WITH_CONTROL, ...ZOOKEEPER],
};
