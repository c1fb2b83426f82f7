/**
 * `holdfast run` on a server engine, where only the lease protects the lock if the server freezes or holdfast is
 * killed.
 */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { type RedisServer, startRedis } from "../../servers/redis.ts";
import { type Finished, holdfast, lives, until, type Running } from "./command-line.ts";

requireFacility("linux");

let server: RedisServer;

before(async () => {
  server = await startRedis();
});

after(async () => {
  await server.stop();
});

function run(...words: readonly string[]): Running {
  return holdfast(["run", ...words], { env: { HOLDFAST_URL: server.url } });
}

async function ask(...words: readonly string[]): Promise<Finished> {
  return await holdfast(words, { env: { HOLDFAST_URL: server.url } }).finished;
}

/** SIGTERM comes half a lease before expiry. run-deadline-long.test.ts covers the much narrower margin of SIGKILL. */
const OBEDIENT = "echo $$; exec sleep 90";
const STUBBORN = "trap '' TERM; echo $$; while :; do sleep 0.05; done";

/** Whether the process is still running. A zombie, which a suspended holdfast cannot reap, does not count. */
function reportOverlap(pid: number): string {
  return `case $(cut -d ' ' -f 3 /proc/${pid}/stat 2>/dev/null) in '' | Z) echo alone ;; *) echo beside ;; esac`;
}

test("incident 37: the server is frozen; COMMAND is stopped before the lease ends, exit code 70", async () => {
  const holder = run("frozen", "--ttl", "10s", "-c", OBEDIENT);
  const command = await holder.commandPid();
  const frozenAt = performance.now();
  server.freeze();
  await until(() => !lives(command), "COMMAND is gone");
  // The last renewal was acknowledged before the server froze.
  assert(performance.now() - frozenAt < 10_000, "COMMAND outlived its lease");
  server.thaw();
  const { code, stderr } = await holder.finished;
  assert.equal(code, 70);
  assert.match(stderr, /^holdfast: lock "frozen" was lost: [^\n]*COMMAND was stopped\n$/);
});

test("incident 60: killing holdfast stops its command long before the lease expires", async () => {
  const holder = run("killed", "--ttl", "10s", "-k", "100ms", "-c", STUBBORN);
  const command = await holder.commandPid();
  holder.child.kill("SIGKILL");
  const next = run("killed", "-c", reportOverlap(command));
  assert.equal((await next.finished).stdout, "alone\n");
  assert(!lives(command));
});

test("incident 60: if holdfast is suspended past its lease, the next run does not overlap it, and it exits with 70", async () => {
  const holder = run("stopped", "--ttl", "10s", "-c", OBEDIENT);
  const command = await holder.commandPid();
  holder.child.kill("SIGSTOP");
  const next = run("stopped", "-c", reportOverlap(command));
  assert.equal((await next.finished).stdout, "alone\n");
  holder.child.kill("SIGCONT");
  assert.equal((await holder.finished).code, 70);
});

test("incident 100: an evicted COMMAND has stopped before the next one begins", async () => {
  const holder = run("evicted", "-c", `trap 'sleep 1; exit' TERM; echo $$; while :; do sleep 0.05; done`);
  const command = await holder.commandPid();
  const [row] = JSON.parse((await ask("show", "evicted", "--json")).stdout) as { readonly token: string }[];
  const next = run("evicted", "-c", reportOverlap(command));
  assert.equal((await ask("evict", "evicted", row?.token ?? "")).code, 0);
  assert.equal((await next.finished).stdout, "alone\n");
  assert.equal((await holder.finished).code, 70);
});
