/** This release and the previous one, both as built. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildRelease } from "../../scripts/releases.ts";
import type * as Holdfast from "../../src/index.ts";
import type * as Thread from "../../src/thread/index.ts";
import { previousCommit } from "../versions.ts";
import { type Library, load, type Lock, type Settings, TTL_MS, UNLIMITED } from "./library.ts";

export const CURRENT = "Holdfast";
export const PREVIOUS = "Previous release";

/** The directory of a release's package. */
export async function packageOf(release: string): Promise<string> {
  return release === PREVIOUS ? await buildRelease(previousCommit()) : join(import.meta.dirname, "../..");
}

export async function loadBuilt<T = typeof Holdfast>(release: string, file = "index.js"): Promise<T> {
  return await load<T>(pathToFileURL(join(await packageOf(release), "dist", file)).href);
}

async function open(release: string, engine: string | Holdfast.Engine, settings: Settings): Promise<Lock> {
  const locks = await (await loadBuilt(release)).connect(engine, { ttlMs: settings.ttlMs ?? TTL_MS });
  if (settings.renews) {
    const options = { signal: new AbortController().signal, waitMs: UNLIMITED };
    // The signal is created when it is first read.
    return (name, work) => locks.request(name, options, (lock) => lock.signal.aborted || work());
  }
  return async (name, work) => {
    const lock = await locks.acquire(name);
    await work();
    await lock.release();
  };
}

export const WITH_CONTROL: readonly Library[] = [
  { name: CURRENT, kind: "holdfast", open: (url, settings) => open(CURRENT, url, settings) },
  { name: "Holdfast (control)", kind: "control", open: (url, settings) => open(CURRENT, url, settings) },
];

export const PREVIOUS_LIBRARY: Library = {
  name: PREVIOUS,
  kind: "variant",
  open: (url, settings) => open(PREVIOUS, url, settings),
};

export const THREADED: Library = {
  name: "Holdfast in a thread",
  kind: "variant",
  async open(url, settings) {
    const { threaded } = await loadBuilt<typeof Thread>(CURRENT, "thread/index.js");
    return await open(CURRENT, threaded(url, { maxBlockedMs: 60_000 }), settings);
  },
};
