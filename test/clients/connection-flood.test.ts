/** The rate of connections to a server that refuses them does not follow the rate of calls. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { startMariadb } from "../../servers/mariadb.ts";
import { MONGODB_PASSWORD, startMongodb } from "../../servers/mongodb.ts";
import { POSTGRES_PASSWORD, startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";
import { redlock } from "../../src/engines/redlock/index.ts";
import { connect } from "../../src/index.ts";
import { temporaryConditionOf } from "../../src/runtime/temporary-condition.ts";
import { sample } from "../support/extent.ts";
import { longTest } from "../support/long-test.ts";

const CALLS = 400;
/** The attempts that are not limited, and a few for the connections that carry wake-ups. */
const FIRST_ATTEMPTS = 60;
const MS_PER_ATTEMPT = 100;
/** Attempts are more frequent at the beginning of an outage. */
const BEGINNING_MS = 2_000;
/** MongoDB's driver also opens one for monitoring. */
const CONNECTIONS_PER_ATTEMPT = 2;

const REPLICA = {
  start: startRedis,
  condition: "read-only",
  refuse: (server) => server.command("REPLICAOF", "127.0.0.1", server.port),
  accept: (server) => server.command("REPLICAOF", "NO", "ONE"),
};

const ENGINES = {
  Redis: REPLICA,
  Redlock: { ...REPLICA, count: 3, target: (urls) => redlock({ urls, bootstrap: true, nodeTimeoutMs: 3_000 }) },
  PostgreSQL: {
    start: startPostgres,
    condition: "credentials",
    refuse: (server) => server.query("ALTER ROLE app PASSWORD 'rotated'"),
    accept: (server) => server.query(`ALTER ROLE app PASSWORD '${POSTGRES_PASSWORD}'`),
  },
  MariaDB: {
    start: startMariadb,
    condition: "read-only",
    refuse: (server) => server.query("SET GLOBAL read_only = 1"),
    accept: (server) => server.query("SET GLOBAL read_only = 0"),
  },
  MongoDB: {
    start: startMongodb,
    condition: "credentials",
    refuse: (server) => server.command({ updateUser: "app", pwd: "rotated" }),
    accept: (server) => server.command({ updateUser: "app", pwd: MONGODB_PASSWORD }),
  },
};

async function behindCountingProxy(t, server) {
  const node = { accepted: 0, url: "", reset: () => proxy.reset() };
  const proxy = await startFaultProxy(server.port, undefined, undefined, () => {
    node.accepted++;
    return (bytes) => bytes;
  });
  t.after(() => proxy.close());
  node.url = server.url.replace(`:${server.port}`, `:${proxy.port}`);
  return node;
}

async function assertLimited(t, node, read, expected) {
  for (const untilMs = performance.now() + BEGINNING_MS; performance.now() < untilMs;)
    await assert.rejects(read(), expected);
  const [before, startMs] = [node.accepted, performance.now()];
  for (let call = 0; call < CALLS; call++) await assert.rejects(read(), expected);
  const [opened, elapsedMs] = [node.accepted - before, performance.now() - startMs];
  // The bound grows with the elapsed time, so a slow machine cannot exceed it.
  const bound = CONNECTIONS_PER_ATTEMPT * (FIRST_ATTEMPTS + elapsedMs / MS_PER_ATTEMPT);
  assert.ok(opened > 0 && opened <= bound, `${opened} connections in ${Math.round(elapsedMs)} ms`);
  if (bound >= CALLS) t.skip("the machine was too slow to tell a limit from one connection per call");
}

for (const [title, engine] of sample(Object.entries(ENGINES))) {
  const { start, count = 1, target = ([url]) => url, condition, refuse, accept } = engine;

  test(title, async (t) => {
    const servers = await Promise.all(Array.from({ length: count }, () => start()));
    t.after(() => Promise.all(servers.map((server) => server.stop())));
    const nodes = await Promise.all(servers.map((server) => behindCountingProxy(t, server)));
    const locks = await connect(target(nodes.map(({ url }) => url)));
    t.after(() => locks.close());
    const read = () => locks.query({ name: "name" });
    await Promise.all(servers.map(refuse));
    for (const node of nodes) node.reset();
    // The first calls may still meet the old connections.
    for (const _ of [1, 2]) await read().catch(() => {});

    await assertLimited(t, nodes[0], read, (error) => temporaryConditionOf(error) === condition);

    await Promise.all(servers.map(accept));
    await sleep(2 * MS_PER_ATTEMPT);
    assert.deepEqual((await read()).held, []);
  });
}

longTest("MongoDB goes down while the manager has no client", async (t) => {
  const { start, refuse } = ENGINES.MongoDB;
  const server = await start();
  t.after(() => server.stop());
  const node = await behindCountingProxy(t, server);
  const locks = await connect(node.url);
  t.after(() => locks.close());
  const read = () => locks.query({ name: "name" });
  // A rejected login closes the client. An open one would wait for the server instead of failing.
  await refuse(server);
  node.reset();
  for (const _ of [1, 2]) await read().catch(() => {});
  await server.kill();

  await assertLimited(t, node, read, { code: "ENGINE_UNAVAILABLE" });
});
