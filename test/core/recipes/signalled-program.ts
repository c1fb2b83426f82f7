/** A program that closes its manager on a signal and prints a line per event. Arguments select additional behavior. */
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../../src/index.ts";
import type * as lockManager from "../../../src/core/locks/lock-manager.ts";

const also = new Set(process.argv.slice(2));
const print = (line: string): void => void process.stdout.write(`${line}\n`);
setInterval(() => {}, 60_000); // keeps running, like a server

if (also.has("signal-exit")) {
  const fromLockfile = createRequire(createRequire(import.meta.url).resolve("proper-lockfile"));
  (fromLockfile("signal-exit") as (exited: () => void) => void)(() => print("signal-exit"));
}

const locks = await connect("memory:");
const signals = also.has("more-signals") ? (["SIGHUP", "SIGUSR2", "SIGBREAK"] as const) : undefined;
locks.closeOnSignal({ finishMs: 60_000, signals });
if (also.has("listens")) {
  const end = async (): Promise<void> => {
    print("told");
    await locks.close({ finishMs: 60_000 });
    await work;
    await sleep(50); // further cleanup after the locks
    print("done");
    process.exit(7);
  };
  process.once("SIGTERM", () => void end());
}
if (also.has("exits")) process.on("SIGTERM", () => process.exit(143));
process.on("warning", ({ code }: NodeJS.ErrnoException) => code?.startsWith("HOLDFAST") && print(code));
if (also.has("listens-to-sigint")) {
  process.once("SIGINT", () => {
    print("told");
    process.once("SIGINT", () => process.exit(9));
  });
}
const others = [await connect("memory:")];
others[0]?.closeOnSignal({ finishMs: 60_000 });
if (also.has("copy")) {
  const another = "../../../src/core/locks/lock-manager.ts?another";
  const copy = (await import(another)) as typeof lockManager;
  const { memory } = await import("../../../src/engines/memory/index.ts");
  others.push(await copy.openLockManager(memory()));
  others[1]?.closeOnSignal({ finishMs: 60_000 });
}

/** The work lasts until the signal has arrived, however late that is. */
const isOpen = () =>
  locks
    .detach(() => locks.query())
    .then(
      () => true,
      () => false,
    );

const work = Promise.allSettled(
  [locks, ...others].map((each, index) =>
    each.request(`job ${index}`, async () => {
      print("begin");
      while (await isOpen()) await sleep(10);
      await sleep(also.has("endless") ? 600_000 : 50 + 50 * index);
      print("end");
    }),
  ),
);
if (also.has("interrupted")) {
  const brief = await connect("memory:");
  brief.closeOnSignal({ finishMs: 0 });
  await brief.request("brief", (lock) => (print("begin"), sleep(600_000, undefined, { signal: lock.signal })));
}
if (also.has("waits")) await locks.acquire("job 0");
if (also.has("throws")) await locks.acquire("job 0").catch(() => Promise.reject(new Error("an expected crash")));
