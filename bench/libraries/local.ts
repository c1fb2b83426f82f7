/** Libraries that need no server. */
import { type Library, type Lock, type Settings, UNLIMITED } from "./library.ts";

async function baseline(url: string): Promise<Lock> {
  const database = new (await import("node:sqlite")).DatabaseSync(`${url.slice("sqlite:".length)}.baseline`);
  database.exec(
    "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; CREATE TABLE lock (name TEXT PRIMARY KEY) WITHOUT ROWID",
  );
  const add = database.prepare("INSERT INTO lock VALUES (?)");
  const remove = database.prepare("DELETE FROM lock WHERE name = ?");
  return async (name, work) => {
    add.run(name);
    await work();
    remove.run(name);
  };
}

async function properLockfile(url: string, { pollMs = 1_000 }: Settings): Promise<Lock> {
  const { default: lockfile } = await import("proper-lockfile");
  const retries = { forever: true, factor: 1, minTimeout: pollMs, maxTimeout: UNLIMITED, randomize: true };
  return async (name, work) => {
    const release = await lockfile.lock(`${url.slice("sqlite:".length)}.${name}`, { retries, realpath: false });
    await work();
    await release();
  };
}

async function asyncMutex(): Promise<Lock> {
  const { Mutex } = await import("async-mutex");
  const mutexes: Record<string, InstanceType<typeof Mutex>> = {};
  return async (name, work) => {
    const release = await (mutexes[name] ??= new Mutex()).acquire();
    await work();
    release();
  };
}

export const MEMORY: readonly Library[] = [{ name: "async-mutex", kind: "reference", open: asyncMutex }];

export const SQLITE: readonly Library[] = [
  { name: "INSERT, DELETE", kind: "baseline", open: baseline },
  { name: "proper-lockfile", kind: "peer", polls: true, open: properLockfile },
];
