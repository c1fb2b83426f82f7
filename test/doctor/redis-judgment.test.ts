/** The doctor's judgment of Redis and Redlock deployments, from facts alone. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { summaryOf } from "../../src/cli/doctor-summary.ts";
import { survivalOf } from "../../src/core/diagnostics/survival.ts";
import { judgeShards } from "../../src/engines/redis/doctor/judge-servers.ts";
import { failoverTimeOf, judgeTopology } from "../../src/engines/redis/doctor/judge-topology.ts";
import { judgeFailover, judgeGuards, judgePersistence } from "../../src/engines/redlock/doctor/verdicts.ts";
import { verdictOf } from "./outcomes.ts";

/** The verdict, and whether locks survive a restart and a failover. */
const conclusionOf = (findings) =>
  [verdictOf(findings), survivalOf(findings, "restart"), survivalOf(findings, "failover")].join(" ");

const INFO = {
  redis_version: "7.0.0",
  maxmemory: 1_000,
  maxmemory_policy: "noeviction",
  master_replid: "data",
  connected_slaves: 0,
  sync_partial_ok: 0,
};

/** Names in snake case are fields of INFO. */
function server(address, changes) {
  const { level = "durable", offsetMs = 0, errorMs = 1, ...rest } = changes;
  const fields = Object.entries({ ...INFO, run_id: address, ...rest });
  const info = new Map(fields.map(([name, value]) => [name, String(value)]));
  const clock = { offsetMs, errorMs };
  return { address, info, persistence: { level, found: "" }, clock, missingCommands: "", ...rest };
}

function deployment({ master = {}, replicas = [], topology = endpoint(["a"], ["a"]) }) {
  const common = topology.kind === "cluster" ? { cluster_enabled: 1, nodeTimeoutMs: 4_000 } : {};
  const counts = { connected_slaves: replicas.length, sync_full: replicas.length };
  const following = { role: "slave", master_link_status: "up" };
  const shard = {
    master: server("master", { ...common, ...counts, role: "master", ...master }),
    replicas: replicas.map((changes, n) => server(`replica${n}`, { ...common, ...following, ...changes })),
    isIndexDenied: false,
  };
  return { shards: [shard], topology };
}

const endpoint = (...replicationIds) => ({ kind: "endpoint", replicationIds });
const cluster = (knownNodes) => ({ kind: "cluster", knownNodes });
const listed = (...names) => names.map((name) => ({ address: name, runId: name }));
const SENTINEL = {
  id: "first",
  masterRunId: "master",
  downAfterMs: 5_000,
  failoverTimeoutMs: 10_000,
  replicaCount: 1,
  replicas: listed("replica0"),
  peers: [],
};
/** The second of two Sentinels has the changes. */
const sentinels = (changes = {}) => ({
  kind: "sentinel",
  sentinels: [SENTINEL, { ...SENTINEL, id: "second", ...changes }],
});
const replica = (changes, more = {}) => ({ replicas: [changes], minReplicas: 1, ...more });
const monitored = (changes, own = {}) => replica(own, { topology: sentinels(changes) });
const VOLATILE = { maxmemory_policy: "volatile-lru" };
const DECLINING = { declinesPromotion: true, level: "none" };

const REDIS = {
  "safe yes not-applicable": {
    "one durable server": {},
    "a Cluster without replicas": { topology: cluster(1) },
    "a replica that Sentinel never promotes": { replicas: [DECLINING], topology: sentinels() },
  },
  "safe yes yes": {
    "a replica that acknowledges": replica({}),
    "a Sentinel group": monitored({ peers: listed("first"), failoverTimeoutMs: 19_999 }),
    "a Cluster": replica({}, { topology: cluster(2) }),
    "a volatile policy everywhere": replica(VOLATILE, { master: VOLATILE }),
    "a volatile replica with forced protection": replica(VOLATILE, { evictionProtection: true }),
    "a volatile replica without a limit": replica({ ...VOLATILE, maxmemory: 0 }),
    "a replica that needs one replica": replica({ minReplicasToWrite: 1 }),
    "a slight skew": replica({ offsetMs: 298 }),
    "equal offsets": replica({ offsetMs: 900 }, { master: { offsetMs: 900 } }),
    "a replica under another name": monitored({ replicas: [{ address: "alias", runId: "replica0" }] }),
    "a connected, unannounced replica": monitored({ replicas: [] }, { replica_announced: 0 }),
    "a reconnection under Sentinel": { ...monitored({}), master: { sync_partial_ok: 1 } },
  },
  "unsafe no not-applicable": { "no persistence": { master: { level: "none" } } },
  "unsafe no no": {
    "a replica without persistence": replica({ level: "none" }),
    "a replica that syncs late": replica({ level: "delayed" }),
    "a load balancer": { topology: endpoint(["a"], ["b"]) },
  },
  "unsafe yes no": {
    "an asynchronous replica": { replicas: [{}] },
    "a replica that evicts": replica({ maxmemory_policy: "allkeys-lru" }),
    "a volatile replica of a master that does not evict": replica(VOLATILE),
    "a replica's clock is ahead": replica({ offsetMs: 303 }),
    "a replica's clock is behind": replica({ offsetMs: -303 }),
    "opposite offsets": replica({ offsetMs: 200 }, { master: { offsetMs: -200 } }),
  },
  "unsafe unknown no": { "only a disconnected replica": { topology: sentinels() } },
  "unsafe yes unknown": {
    "a replica denies a command": replica({ missingCommands: "hset" }),
    "a replica whose memory is full": replica({ used_memory: 1_001 }),
    "a replica that needs too many replicas": replica({ minReplicasToWrite: 2 }),
    "an old replica": replica({ redis_version: "6.0.0" }),
    "a long failover-timeout": monitored({ failoverTimeoutMs: 20_000 }),
  },
  "unknown yes yes": { "a hidden failover-timeout": monitored({ failoverTimeoutMs: NaN }) },
  "unknown yes unknown": {
    "more replicas than minReplicas": { replicas: [{}, {}], minReplicas: 1 },
    "a declining replica can acknowledge": { replicas: [{}, DECLINING], minReplicas: 1, topology: sentinels() },
    "a declining replica without Sentinel": { replicas: [DECLINING] },
    "a chained replica": replica({ connected_slaves: 1 }),
    "a second replica has left": replica({}, { master: { sync_full: 2 } }),
    "a backlog without replicas": { master: { repl_backlog_active: 1 } },
    "a replica without an address": { master: { connected_slaves: 1 }, minReplicas: 1 },
    "a hidden number of replicas": { master: { connected_slaves: undefined } },
    "an imprecise clock": replica({ errorMs: 400 }),
    "a hidden clock": replica({ clock: { failure: "denied" } }),
  },
  "unknown unknown unknown": {
    "an unreachable replica": replica({ failure: "refused" }),
    "a change feed": { replicas: [{ address: "host:0", failure: "no port" }] },
    "hidden persistence": replica({ level: "unknown" }),
    "an address that leads to a master": replica({ role: "master" }),
    "an address that leads to another's replica": replica({ master_replid: "other" }),
    "two addresses of one replica": { replicas: [{}, { run_id: "replica0" }], minReplicas: 2 },
    "a replica that is synchronizing": replica({ master_link_status: "down" }),
    "a sharding proxy": { topology: endpoint(["a", "b"], ["a", "b"]) },
    "an address that was not probed": { topology: { kind: "endpoint", replicationIds: { failure: "denied" } } },
    "an unrecognized topology": { topology: { kind: "unrecognized", reason: "" } },
    "an unreachable Sentinel": monitored({ failure: "refused" }),
    "a Sentinel that only another knows": monitored({ peers: listed("third") }),
    "a Sentinel of another master": monitored({ masterRunId: "other" }),
    "a master whose run_id is zeros": replica(
      {},
      { master: { run_id: "000" }, topology: { kind: "sentinel", sentinels: [{ ...SENTINEL, masterRunId: "000" }] } },
    ),
    "a replica that only a run_id of zeros matches": replica(
      { run_id: "000" },
      { topology: { kind: "sentinel", sentinels: [{ ...SENTINEL, replicas: listed("000") }] } },
    ),
    "a Sentinel that hides its replicas": monitored({ replicas: undefined }),
    "as many replicas, but another one": monitored({ replicas: listed("other") }),
    "an absent, unannounced replica": monitored({ replicas: [] }),
    "an absent Cluster node": replica({}, { topology: cluster(3) }),
    "an outsider in place of a Cluster node": replica({ cluster_enabled: 0 }, { topology: cluster(2) }),
    "a Cluster of unknown size": { topology: cluster(NaN) },
  },
  "broken unknown unknown": { "too few replicas": { replicas: [{}], minReplicas: 2 } },
};

function testTable(engine, table, judge) {
  for (const [expected, rows] of Object.entries(table)) {
    test(`${engine}: ${expected}`, () => {
      for (const [name, row] of Object.entries(rows)) {
        const findings = judge(row);
        assert.equal(conclusionOf(findings), expected, name);
        for (const { verdict, found, advice } of findings) assert.ok(verdict === "good" || advice !== "", found);
      }
    });
  }
}

testTable("Redis", REDIS, (row) => [
  ...judgeShards(deployment(row), { minReplicas: 0, ...row }),
  ...judgeTopology(deployment(row)),
]);

test("Redis: the time of a failover", () => {
  const timeOf = (row, minReplicas) => failoverTimeOf(deployment(row), minReplicas);
  assert.equal(timeOf({}, 0), undefined);
  assert.deepEqual(timeOf(replica({}), 1), { ms: undefined });
  assert.deepEqual(timeOf(monitored({ downAfterMs: 30_000 }), 0), { ms: 33_000 });
  assert.deepEqual(timeOf(monitored({}), 1), { ms: 23_000 });
  assert.deepEqual(timeOf(replica({}, { topology: cluster(2) }), 1), { ms: 14_000 });
  assert.deepEqual(timeOf(replica({ nodeTimeoutMs: NaN }, { topology: cluster(2) }), 1), { ms: undefined });
});

const REPLICATED = { connected_slaves: 1 };
const durable = (first) => ({ durableNodes: true, first });

const REDLOCK = {
  "safe yes yes": {
    "no persistence": { first: { level: "none" } },
    "a minority has replicas": { first: REPLICATED },
    "durable nodes": durable({}),
  },
  "unknown yes unknown": {
    "a majority has replicas": { first: REPLICATED, second: REPLICATED },
    "a durable node had a replica": durable({ sync_full: 1 }),
    "a durable node has Sentinels": durable({ hasSentinels: true }),
  },
  "unknown unknown yes": { "hidden persistence": durable({ level: "unknown" }) },
  "unsafe no yes": { "a late sync": durable({ level: "delayed" }), "no file": durable({ level: "none" }) },
  "unsafe yes no": { "a durable node has a replica": durable(REPLICATED) },
  "unsafe no unknown": { "no restart guard": { restartGuard: false } },
  "unsafe unknown unknown": { "no clock guard": { clockGuard: false } },
};

testTable("Redlock", REDLOCK, ({ first, second, ...changes }) => {
  const settings = { nodes: 3, quorum: 2, restartGuard: true, clockGuard: true, durableNodes: false, ...changes };
  const nodes = [first, second, {}].map((each, n) => server(`node${n}`, { role: "master", ...each }));
  return [judgeGuards(settings), judgePersistence(nodes, settings), judgeFailover(nodes, settings)];
});

test("the summary names what a holder needs to keep its lock", () => {
  const replicated = summaryOf(judgeShards(deployment(replica({})), { minReplicas: 1 }));
  assert.match(replicated, /a restart: yes; a failover: only if the former master returns/);
  const redlock = (durableNodes) => summaryOf([judgePersistence([server("node", {})], { durableNodes })]);
  assert.match(redlock(false), /a restart: only if a majority of the nodes keeps running/);
  assert.match(redlock(true), /a restart: yes;/);
});

test("replicas whose run_id is zeros are not said to be one server", () => {
  const facts = deployment({ replicas: [{ run_id: "000" }, { run_id: "000" }] });
  const text = JSON.stringify(judgeShards(facts, { minReplicas: 2 }));
  assert.match(text, /hides its run_id/);
  assert.doesNotMatch(text, /addresses lead to this server/);
});
