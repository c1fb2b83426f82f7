/** Chooses and loads the driver for a URL. */
import { type Driver, findDriver, importFailure, installAdvice, loadDriver } from "../../runtime/driver.ts";
import { ConfigError } from "../../runtime/errors.ts";
import type { Dial, Source, SourceSettings } from "./connection.ts";
import { ioredisDialer, type IoredisModule } from "./ioredis.ts";
import { isSupportedNodeRedis, nodeRedisDialer, type NodeRedisModule, templateOf } from "./node-redis.ts";

const IOREDIS: Driver<IoredisModule> = {
  name: "ioredis",
  minVersion: "5.0.0",
  // Version 4 keeps the process alive. It is recognized by lacking the commands of Redis 7.
  isSupported: (module) => "lmpop" in module.default.prototype,
  load: async () => {
    try {
      return await import("ioredis");
    } catch (error) {
      return importFailure(error);
    }
  },
};

const NODE_REDIS: Driver<NodeRedisModule> = {
  name: "redis",
  minVersion: "4.6.0",
  // In version 3, which has no Cluster support, createClient() would connect to localhost.
  isSupported: (module) => "createCluster" in module && isSupportedNodeRedis(templateOf(module)),
  load: async () => {
    try {
      return await import("redis");
    } catch (error) {
      return importFailure(error);
    }
  },
};

/** Without a choice, ioredis is preferred. Rejects with `ConfigError` if no supported driver is installed. */
export async function loadDialer(
  choice: Source["library"] | undefined,
  settings: SourceSettings,
): Promise<{ library: Source["library"]; dial: Dial }> {
  const load = choice === undefined ? findDriver : loadDriver;
  let failure: unknown;
  if (choice !== "redis") {
    // An old ioredis that another package depends on must not hide a usable node-redis.
    const ioredis = await load(IOREDIS).catch((error: unknown) => void (failure = error));
    if (ioredis !== undefined) return { library: "ioredis", dial: ioredisDialer(ioredis, settings) };
  }
  const redis = choice === "ioredis" ? undefined : await load(NODE_REDIS);
  if (redis !== undefined) return { library: "redis", dial: nodeRedisDialer(redis, settings) };
  throw (
    failure ??
    new ConfigError(`the ioredis or redis package is required but not installed. ${installAdvice("ioredis")}`)
  );
}
