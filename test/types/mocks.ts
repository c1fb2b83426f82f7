/** A mock or a wrapper may, but need not, handle the missing URL that the real function rejects at run time. */
import { builtinRedis, type BuiltinRedisOptions } from "../../src/engines/redis/index.ts";
import type { sqlite, SqliteOptions, SqliteUrlOptions } from "../../src/engines/sqlite/index.ts";
import type { zookeeper, ZooKeeperOptions, ZooKeeperUrlOptions } from "../../src/engines/zookeeper/index.ts";
import { type CompatibleEngine, connect, diagnose, type Engine } from "../../src/index.ts";
import type { threaded } from "../../src/thread/index.ts";

declare const engine: Engine;

export const mocks = [
  ((given: string | URL | CompatibleEngine) => connect(given)) satisfies typeof connect,
  ((given, defaults) => connect(given, defaults)) satisfies typeof connect,
  ((...args: Parameters<typeof connect>) => connect(...args)) satisfies typeof connect,
  ((given: string | URL | CompatibleEngine) => diagnose(given)) satisfies typeof diagnose,
  ((_url: string | URL) => engine) satisfies typeof threaded,
  ((_options: BuiltinRedisOptions) => engine) satisfies typeof builtinRedis,
  ((_options: SqliteOptions | SqliteUrlOptions) => engine) satisfies typeof sqlite,
  ((_options: ZooKeeperOptions | ZooKeeperUrlOptions) => engine) satisfies typeof zookeeper,
];

declare const url: string | undefined;
declare function describe(store: string | URL | CompatibleEngine): string;
declare function retrying<Args extends unknown[], Result>(run: (...args: Args) => Result): (...args: Args) => Result;

export const wrappers: (typeof connect)[] = [
  (given) => connect(given, { label: describe(given) }),
  (given) =>
    connect(typeof given === "string" ? given.trim() : given instanceof URL ? given.href : given.traits.engine),
  (given) => connect(typeof given !== "string" && "traits" in given ? given.traits.engine : given.toString()),
  (...args) => connect(describe(args[0]), args[1]),
  (given) => connect((given ??= url)),
  (given: string | undefined, defaults?: { ttlMs: number }) => connect(given, defaults),
];

export const factoryWrappers = [
  ((given) => diagnose(describe(given))) satisfies typeof diagnose,
  ((given) => builtinRedis({ url: new URL(given) })) satisfies typeof threaded,
  ((options) => builtinRedis(options satisfies BuiltinRedisOptions)) satisfies typeof builtinRedis,
  ((options) =>
    builtinRedis({ url: "path" in options ? options.path : describe(options.url) })) satisfies typeof sqlite,
  ((options) =>
    "servers" in options ? engine : builtinRedis({ url: describe(options.url) })) satisfies typeof zookeeper,
];

export const forwarding = (...args: Parameters<typeof connect>) => connect(describe(args[0]));
export const retried = retrying(connect);
export const bound = connect.bind(null, url);
export const results = [forwarding(url), retried(url), wrappers[0]?.(url), Promise.resolve(url).then(connect)];

// @ts-expect-error: there is no such option
builtinRedis({ url, prefixx: "" });
// @ts-expect-error: a number is not a URL
builtinRedis({ url: 1 });
// @ts-expect-error: a number is neither a URL nor an engine
void connect(1);
