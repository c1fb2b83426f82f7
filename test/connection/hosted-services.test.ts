/** Local servers that imitate what hosted services report. Each test names the source of its behavior. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import { eventually } from "../../engine-kit/expect.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { TRIGGER_LOG } from "../../src/core/contract/markers.ts";
import { connect, describeJob, diagnose, scheduleJob, triggerJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { threaded } from "../../src/thread/index.ts";
import { VOLATILE } from "../engines/redis/eviction-stage.ts";
import { startRelay } from "../engines/redis/relay.ts";
import { locksOn, oneNodeCluster, server, storeOn } from "../engines/redis/stage.ts";
import { longTest } from "../support/long-test.ts";

/** Schedules a job on a lazy manager, which learns of its service only afterwards, and triggers it. */
async function trigger(url, name) {
  const locks = await connect(url, { lazy: true });
  const ran = Promise.withResolvers();
  const schedule = scheduleJob(locks, name, { cron: "0 3 29 2 *", timeZone: "UTC" }, () => ran.resolve());
  try {
    await eventually(30_000, "the schedule", async () => (await describeJob(locks, name)) !== null);
    await triggerJob(locks, name);
    await ran.promise;
  } finally {
    await locks.close();
    await schedule;
  }
}

async function assertPollsOnlyOnRequest(url) {
  await assert.rejects(trigger(url, "default"), { code: "CONFIG", message: /triggerPollMs is 0/ });
  await trigger(`${url}${url.includes("?") ? "&" : "?"}triggerPollMs=50`, "polled");
}

// neon.com/docs/reference/compatibility lists fsync as off, and neon.com/docs/introduction/compute-lifecycle says that
// a compute is suspended after five minutes without a query.
test("Neon is durable without fsync, and is not polled", async (t) => {
  const postgres = await startPostgres();
  t.after(() => postgres.stop());
  for (const setting of ["fsync", "full_page_writes"]) await postgres.query(`ALTER SYSTEM SET ${setting} = off`);
  await postgres.query("SELECT pg_reload_conf()");
  const verdict = async () => (await diagnose(postgres.url)).find(({ subject }) => subject === "persistence").verdict;
  await eventually(30_000, "the settings", async () => (await verdict()) === "unsafe");
  await postgres.query("ALTER ROLE ALL SET neon.timeline_id = 'de200bd42b49cc1814412c7e592dd6e9'");
  assert.equal(await verdict(), "good");
  const { mock } = t.mock.method(process, "emitWarning");
  await assertPollsOnlyOnRequest(postgres.url);
  assert.equal(mock.callCount(), 0);
});

// Upstash's INFO has the field upstash_version, and upstash/docs, redis/overall/billing.mdx, prices each command.
function reportUpstash(data) {
  const at = data.indexOf("redis_git_dirty:");
  if (at >= 0) data.write("upstash_version:", at);
}

async function upstash(t) {
  const relay = await startRelay(t, (await server(t)).port);
  relay.editReply = reportUpstash;
  return relay.url;
}

test("Upstash is not polled", async (t) => {
  await assertPollsOnlyOnRequest(await upstash(t));
});

test("Redlock does not poll if a node is on Upstash", async (t) => {
  const urls = await Promise.all([server(t).then(({ url }) => url), upstash(t), upstash(t)]);
  await assertPollsOnlyOnRequest(`redlock:${urls.join()}?bootstrap=true&nodeTimeoutMs=1000`);
});

for (const [name, engineOf] of Object.entries({
  "the main thread": (url) => url,
  "a lock thread": (url) => threaded(url, { maxBlockedMs: 60_000 }),
})) {
  longTest(`Redlock stops polling when a node on Upstash connects late: ${name}`, async (t) => {
    const relays = await Promise.all([1, 2, 3].map(async () => startRelay(t, (await server(t)).port)));
    const [first, , metered] = relays;
    const url = `redlock:${relays.map((relay) => relay.url).join()}?bootstrap=true&nodeTimeoutMs=1000`;
    await (await connect(url)).close();
    metered.editReply = reportUpstash;
    metered.editCommand = () => metered.reset();
    const locks = await connect(engineOf(url));
    const schedule = scheduleJob(locks, "late", { cron: "0 3 29 2 *", timeZone: "UTC" }, () => {});
    try {
      await eventually(30_000, "the schedule", async () => (await describeJob(locks, "late")) !== null);
      await triggerJob(locks, "late");
      metered.editCommand = () => {};
      // Each pause is longer than the poll interval.
      for (let pauses = 0; first.sent !== ""; pauses++) {
        assert.ok(pauses < 6, "the poll continues");
        first.sent = "";
        await sleep(6_000);
      }
      await assert.rejects(triggerJob(locks, "late"), { code: "CONFIG", message: /triggerPollMs is 0/ });
    } finally {
      await locks.close();
      await schedule;
    }
  });
}

async function assertNoPausePromised(url, cause) {
  const findings = await diagnose(url);
  const { verdict, found, advice } = findings.find(({ subject }) => subject === "recovery");
  assert.deepEqual([verdict, advice], ["unknown", "use fencing tokens (docs/guide/fencing.md)"]);
  assert.match(found, cause);
  assert.doesNotMatch(JSON.stringify(findings), /grants pause for|the pause prevents/);
}

/** Makes a Cluster client reach the node only through the relay. */
async function clusterBehindRelay(t) {
  const node = await oneNodeCluster(t);
  const relay = await startRelay(t, node.port);
  await node.command("CONFIG", "SET", "cluster-announce-port", new URL(relay.url).port);
  return Object.assign(relay, { url: relay.url.replace("redis:", "redis+cluster:") });
}

// A transcript in ksmin23/my-aws-cdk-examples, elasticache-serverless/serverless-redis-cluster/README.md, has run_id:0.
function zeroRunId(data) {
  const at = data.indexOf("run_id:");
  if (at >= 0) data.write(`run_id:0\r\n#${"-".repeat(36)}`, at);
}

test("doctor promises no pause on ElastiCache Serverless", async (t) => {
  const relay = await clusterBehindRelay(t);
  relay.editReply = zeroRunId;
  await assertNoPausePromised(relay.url, /not guarded.*no run_id/);
});

test("Redlock refuses nodes whose run_id is zero", async (t) => {
  const relays = await Promise.all([1, 2, 3].map(async () => startRelay(t, (await server(t)).port)));
  for (const relay of relays) relay.editReply = zeroRunId;
  const opened = connect(`redlock:${relays.map(({ url }) => url).join()}`).then((locks) => locks.close());
  await assert.rejects(opened, { code: "CONFIG", message: /no run_id in INFO, or only zeros/ });
});

test("an endpoint without a subscription may be a sharding proxy if its run_id is zero", async (t) => {
  const sendsTwoKeys = async (editReply) => {
    const own = await server(t);
    const relay = Object.assign(await startRelay(t, own.port), { editReply });
    const admin = new Redis(own.adminUrl);
    t.after(() => admin.disconnect());
    await eventually(30_000, "no other client", async () => (await admin.info()).includes("connected_clients:1\r"));
    // There is room for commands, but not for the subscription.
    await admin.config("SET", "maxclients", 2);
    let locks;
    const join = () => locksOn(t, relay.url).catch(() => undefined);
    await eventually(30_000, "a connection", async () => (locks = await join()) !== undefined);
    await locks.acquire("a");
    return /\{a\}\r\n\$\d+\r\nholdfast:recovery-marker/.test(relay.sent);
  };
  assert.deepEqual(await Promise.all([sendsTwoKeys(() => {}), sendsTwoKeys(zeroRunId)]), [true, false]);
});

// redis.io/docs/latest/commands/info: Redis Cloud and Redis Enterprise do not support INFO in scripts.
test("doctor promises no pause on Redis Cloud, although the client can read a run_id", async (t) => {
  const [single, cluster] = [await startRelay(t, (await server(t)).port), await clusterBehindRelay(t)];
  for (const relay of [single, cluster]) {
    relay.editCommand = (data) => {
      for (let at; (at = data.indexOf("'INFO'")) >= 0;) data.write("'NONE'", at);
    };
  }
  await assertNoPausePromised(single.url, /not guarded.*denies INFO to scripts/);
  await assertNoPausePromised(cluster.url, /not guarded.*proxy/);
});

// Many services default to volatile-lru, such as cloud.google.com/memorystore/docs/valkey/supported-instance-configurations.
for (const [name, start] of Object.entries({
  "one server": (t) => server(t, VOLATILE),
  "a sharded server": (t) => oneNodeCluster(t, VOLATILE.settings),
})) {
  test(`under volatile-lru, a poll is one command when a sweep is due: ${name}`, async (t) => {
    const relay = await startRelay(t, (await start(t)).port);
    const clock = new ManualClock();
    const store = await storeOn(t, relay.url, { clock, recoveryMs: 0 });
    const commandsFor = async (lockName) => {
      relay.sent = "";
      await store.inspect(lockName);
      await store.inspect(TRIGGER_LOG);
      return relay.sent.match(/\r\n(evalsha|eval|info)\r\n/gi).length;
    };
    await commandsFor(TRIGGER_LOG);
    await clock.advance(6_000);
    assert.equal(await commandsFor(TRIGGER_LOG), 2);
    assert.ok((await commandsFor("other")) > 2);
  });
}
