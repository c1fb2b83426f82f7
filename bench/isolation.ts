/** How locks and unrelated work on the same server affect each other. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import { killAtExit } from "../servers/exit-cleanup.ts";
import { size } from "./effort.ts";
import type { Row, Side } from "./engine-table.ts";
import type { Result } from "./scale-program.ts";

const UNRELATED_KEYS = size(1_000_000);
const WATCH_MS = size(30_000);

function workload(name: string, count: number, url: "url" | "distantUrl" = "url"): (side: Side) => Promise<number> {
  return async ({ program, store }) => (await program.ask<Result>(name, store[url], size(count))).value;
}

/** The share of one core that Redis uses, in percent. */
async function watchLoad({ store }: Side): Promise<number> {
  const redis = new Redis(store.url);
  await redis.eval("for n = 1, ARGV[1] do redis.call('SET', 'cache:' .. n, '') end", 0, UNRELATED_KEYS);
  redis.disconnect();
  const main = join(import.meta.dirname, "../dist/cli/main.cjs");
  const env = { ...process.env, TERM: "xterm", NODE: process.execPath, MAIN: main, HOLDFAST_URL: store.url };
  const beforeMs = store.cpuMs();
  // script(1) provides the terminal that --watch requires.
  const terminal = spawn("script", ["-q", "-e", "-c", '"$NODE" "$MAIN" ls --watch', "/dev/null"], { env });
  terminal.once("exit", killAtExit(terminal)).stdout.resume();
  await sleep(WATCH_MS);
  if (terminal.exitCode !== null) throw new Error(`ls --watch exited with status ${terminal.exitCode}`);
  // This hangs up the terminal, which ends the command.
  terminal.kill("SIGKILL");
  return (100 * (store.cpuMs() - beforeMs)) / WATCH_MS;
}

export const ISOLATION: readonly Row[] = [
  // First, because the query plans of new tables are the most prone to deadlocks.
  ["Deadlocks in 300 rounds of readers releasing out of order", /^postgres/, workload("deadlocks", 300)],
  ["Locks lost, of 4, in a burst of 3,000 waiters on other names", /./, workload("burst", 3_000, "distantUrl")],
  ["Locks lost, of 4, while another name's row is locked", /^(postgres|mysql)/, workload("blockedRow", 1)],
  ["Buffers read per contended lock", /^postgres/, workload("buffers", 1)],
  ["The same after 2,250 locks beside a long transaction", /^postgres/, workload("buffersBesideSnapshot", 1)],
  ["Server CPU during `ls --watch` with 1 million unrelated keys, %", /^redis/, watchLoad],
];
