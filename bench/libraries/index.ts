/** The libraries that are compared on each engine. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildRelease, PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import type * as Holdfast from "../../src/index.ts";
import { type Library, load, type Lock } from "./library.ts";
import { MEMORY, SQLITE } from "./local.ts";
import { REDIS, REDLOCK } from "./redis.ts";
import { MYSQL, POSTGRES } from "./sql.ts";
import { ZOOKEEPER } from "./zookeeper.ts";

export const PREVIOUS = "previous release";

export async function loadHoldfast(isPrevious: boolean): Promise<typeof Holdfast> {
  if (!isPrevious) return await import("../../src/index.ts");
  return await load(pathToFileURL(join(await buildRelease(PREVIOUS_RELEASE), "dist/index.js")).href);
}

async function holdfast(target: string | Holdfast.Engine, isPrevious = false): Promise<Lock> {
  const locks = await (await loadHoldfast(isPrevious)).connect(target);
  return async (name) => {
    const lock = await locks.acquire(name);
    return () => lock.release();
  };
}

const RELEASES: readonly Library[] = [
  { name: "Holdfast", kind: "holdfast", open: (url) => holdfast(url) },
  { name: PREVIOUS, kind: "variant", open: (url) => holdfast(url, true) },
];

const THREADED: Library = {
  name: "Holdfast in a thread",
  kind: "variant",
  open: async (url) =>
    await holdfast((await import("../../src/thread/index.ts")).threaded(url, { maxBlockedMs: 60_000 })),
};

export const LIBRARIES: Readonly<Record<string, readonly Library[]>> = {
  memory: [...RELEASES, ...MEMORY],
  sqlite: [...RELEASES, THREADED, ...SQLITE],
  redis: [...RELEASES, ...REDIS],
  redlock: [...RELEASES, ...REDLOCK],
  postgres: [...RELEASES, ...POSTGRES],
  mysql: [...RELEASES, ...MYSQL],
  zookeeper: [...RELEASES, ...ZOOKEEPER],
};
