/** Follows the procedures of the Redis and Redlock pages that no other test follows from start to end. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { REDIS_AUTH } from "../../servers/redis.ts";
import { connect, diagnose } from "../../src/index.ts";
import { holdfast } from "../cli/command-line.ts";
import { server } from "../engines/redis/stage.ts";
import { mayVote } from "../engines/redlock/deployment.ts";

const MAX_TTL_MS = 3_000;
const JOB = ["run", "job", "--once-per", "1d", "--ttl", "3s"];

const cli = (url: string, ...words: string[]) => holdfast(words, { env: { HOLDFAST_URL: url } }).finished;
const succeeds = async (url: string, ...words: string[]): Promise<string> => {
  const { code, stdout, stderr } = await cli(url, ...words);
  assert.equal(code, 0, stderr);
  return stdout;
};
const admit = (url: string) => succeeds(url, "doctor", "--wait", "2min");
const urlOf = (nodes, maxTtlMs = MAX_TTL_MS) =>
  `redlock:${nodes.map(({ url }) => url).join()}?nodeTimeoutMs=1000&maxTtlMs=${maxTtlMs}`;

/** The first three nodes form a deployment. */
async function deployment(t, count = 3, options = {}, maxTtlMs = MAX_TTL_MS) {
  const nodes = await Promise.all(Array.from({ length: count }, () => server(t, options)));
  const url = urlOf(nodes.slice(0, 3), maxTtlMs);
  await (await connect(`${url}&bootstrap=true`)).close();
  return { nodes, url };
}

describe("instructions", { concurrency: 3 }, () => {
  test("holdfast ls adapts stored locks to a change of the eviction policy", async (t) => {
    const redis = await server(t);
    const reserve = async (name: string, minHoldMs: number) => {
      const locks = await connect(redis.url);
      await locks.request(name, { minHoldMs }, () => {});
      await locks.close();
    };
    const isPermanent = async (name: string) => (await redis.command("PTTL", `holdfast:{${name}}`)) === -1;
    await reserve("long", 3_600_000);
    await redis.command("CONFIG", "SET", "maxmemory-policy", "volatile-lru");
    assert.equal(await isPermanent("long"), false);
    await succeeds(redis.url, "ls");
    assert.equal(await isPermanent("long"), true);

    await reserve("short", 5_000);
    await redis.command("CONFIG", "SET", "maxmemory-policy", "noeviction");
    await sleep(5_100);
    assert.equal(await isPermanent("short"), true);
    await succeeds(redis.url, "ls");
    assert.equal(await isPermanent("short"), false);
  });

  test("with persistence, a job outlasts a restart of all nodes and runs once", async (t) => {
    // The quarantine must outlast the few seconds for which any call retries.
    const { nodes, url } = await deployment(t, 3, { settings: ["appendonly yes"] }, 15_000);
    assert.equal(await succeeds(url, ...JOB, "-c", "echo ran"), "ran\n");
    await Promise.all(nodes.map((node) => node.restart()));
    assert.equal((await cli(url, ...JOB, "--store-wait", "0", "-c", "echo ran")).code, 69);
    // By default, a job retries for up to five minutes.
    assert.equal(await succeeds(url, ...JOB, "-c", "echo ran"), "");
  });

  test("doctor --wait after each restart keeps a job's record without persistence", async (t) => {
    const { nodes, url } = await deployment(t);
    assert.equal(await succeeds(url, ...JOB, "-c", "echo ran"), "ran\n");
    for (const node of nodes) await node.restartEmpty().then(() => admit(url));
    assert.equal(await succeeds(url, ...JOB, "-c", "echo ran"), "");
  });

  test("a replacement is rolled back with the old list", async (t) => {
    const {
      nodes: [a, b, c, d],
      url,
    } = await deployment(t, 4);
    await admit(`${urlOf([a, b, d])}&replaces=127.0.0.1:${c.port}`);
    await admit(`${url}&replaces=127.0.0.1:${d.port}`);
    await Promise.all([a.kill(), d.kill()]);
    await succeeds(url, "run", "name", "--ttl", "3s", "-c", "true");
  });

  test("the number of nodes changes after their records are deleted", async (t) => {
    const { nodes } = await deployment(t, 5);
    await assert.rejects(connect(urlOf(nodes)), { code: "CONFIG" });
    await Promise.all(nodes.map((node) => node.command("DEL", "holdfast:redlock:node")));
    await admit(urlOf(nodes));
    assert.deepEqual(await Promise.all(nodes.map(mayVote)), Array(5).fill(true));
    await succeeds(urlOf(nodes), "run", "name", "--ttl", "3s", "-c", "true");
  });

  test("distant nodes need a longer nodeTimeoutMs", async (t) => {
    const { nodes } = await deployment(t);
    const links = await Promise.all(nodes.map(({ port }) => startFaultProxy(port)));
    t.after(() => Promise.all(links.map((link) => link.close())));
    for (const link of links) link.set({ delayMs: 60 });
    const url = urlOf(links.map(({ address }) => ({ url: `redis://${REDIS_AUTH}${address}` })));
    const verdictFor = async (each: string) =>
      (await diagnose(each)).find(({ subject }) => subject === "round trip").verdict;
    assert.equal(await verdictFor(url.replace("nodeTimeoutMs=1000", "nodeTimeoutMs=200")), "unsafe");
    assert.equal(await verdictFor(url), "good");
    await succeeds(url, "run", "name", "--ttl", "3s", "-c", "true");
  });
});
