/** Judges whether the examined servers are all that the deployment has, and how long its failover takes. */
import type { Unseen } from "./members.ts";
import { runIdOf } from "../../../clients/redis/index.ts";
import type { FailoverTime } from "../../../core/diagnostics/examination.ts";
import { type Finding, good, unknown, unsafe } from "../../../core/diagnostics/finding.ts";
import { withCost } from "../../../core/diagnostics/remedy.ts";
import { withSurvival } from "../../../core/diagnostics/survival.ts";
import { type Deployment, isSeen, type Sentinel, type Server, type Shard, type UnseenMember } from "./facts.ts";

/** Two thirds of the default lease, which is what a holder has left when it renews. */
const MAX_PAUSE_MS = 20_000;
/** The election and the promotion, once the master is known to be down. */
const PROMOTION_MS = 3_000;
/** Sentinel waits about this long before it turns a former master into a replica. */
const DEMOTION_MS = 10_000;
/** The default of `repl-diskless-sync-delay`. */
const SYNC_DELAY_MS = 5_000;
/** A Cluster node pings each peer within half a node timeout, and then waits a whole one for the reply. */
const NODE_TIMEOUTS_PER_DETECTION = 1.5;
const CHECK_EACH = "run doctor with the URL of each server or Sentinel group behind it";

export function judgeTopology({ shards, topology }: Deployment): Finding[] {
  switch (topology.kind) {
    case "endpoint":
      return [judgeEndpoint(topology.replicationIds)];
    case "sentinel":
      return [judgeSentinels(topology.sentinels, shards), judgeFailoverTimeout(topology.sentinels.filter(isSeen))];
    case "cluster":
      return [judgeCluster(topology.knownNodes, shards)];
    default:
      return [unknown("topology", `unknown: ${topology.reason}`, CHECK_EACH)];
  }
}

function judgeEndpoint(replicationIds: readonly (readonly string[])[] | Unseen): Finding {
  if (!isSeen(replicationIds)) {
    const found = `unknown whether the address leads to one server: ${replicationIds.failure}`;
    return unknown("topology", found, "check that no proxy or load balancer spreads it over several");
  }
  if (new Set(replicationIds.map((row) => row.join())).size > 1) {
    const found = "connections to the address reach independent servers, each of which can grant the same lock";
    const finding = unsafe("topology", found, "point the load balancer or DNS name at one master");
    return withSurvival(finding, { restart: "no", failover: "no" });
  }
  if (new Set(replicationIds.flat()).size === 1) return good("topology", "all test connections reached the same data");
  return unknown("topology", "a proxy spreads the keys over several servers, and only one was examined", CHECK_EACH);
}

function incomplete(found: string, advice: string): Finding {
  return withSurvival(unknown("topology", found, advice), { restart: "unknown", failover: "unknown" });
}

/** Each Sentinel has its own settings and its own list of replicas, and any of them may lead a failover. */
function judgeSentinels(sentinels: readonly (Sentinel | UnseenMember)[], shards: readonly Shard[]): Finding {
  const ids = new Set(sentinels.filter(isSeen).map(({ id }) => id));
  for (const sentinel of sentinels) {
    const name = `Sentinel ${sentinel.address}`;
    if (!isSeen(sentinel)) {
      const advice =
        "start it, and grant the permissions listed in docs/engines/redis.md; SENTINEL RESET removes a retired one";
      return incomplete(`${name} was not examined: ${sentinel.failure}`, advice);
    }
    if (shards[0] === undefined || sentinel.masterRunId !== runIdOf(shards[0].master.info))
      return incomplete(`${name} is not known to monitor this master`, "compare SENTINEL MASTER on all Sentinels");
    const peer = sentinel.peers.find(({ runId }) => !ids.has(runId));
    if (peer !== undefined)
      return incomplete(`Sentinel ${peer.address} was not examined`, "compare SENTINEL SENTINELS on all Sentinels");
    if (sentinel.replicas === undefined)
      return incomplete(`${name} does not list its replicas`, "grant +sentinel|replicas");
    const absent = absentReplicas(sentinel, shards[0].replicas);
    if (absent.length > 0) {
      const found = `${name} can promote replicas that are not connected to the master: ${absent.join(", ")}`;
      return incomplete(found, "reconnect them, or run SENTINEL RESET on each Sentinel if they are retired");
    }
  }
  return good("topology", `every Sentinel (${ids.size}) monitors this master and knows no other replica`);
}

function absentReplicas({ replicas = [], replicaCount }: Sentinel, connected: Shard["replicas"]): string[] {
  const seen = connected.filter(isSeen);
  const absent = replicas
    .filter(({ address }) => !connected.some((each) => each.address === address))
    .filter(({ runId }) => !seen.some(({ info }) => runIdOf(info) === runId))
    .map(({ address }) => address);
  const unannounced = seen.filter(({ info }) => info.get("replica_announced") === "0").length;
  return replicaCount - replicas.length <= unannounced ? absent : [...absent, "one with replica-announced no"];
}

/**
 * Operations pause during a promotion, and a stalled one ends only at this timeout. It never admits a second holder.
 */
function judgeFailoverTimeout(sentinels: readonly Sentinel[]): Finding {
  const timeoutMs = Math.max(...sentinels.map(({ failoverTimeoutMs }) => failoverTimeoutMs));
  const advice = withCost(
    `set it below two thirds of ttlMs on every Sentinel, which is ${MAX_PAUSE_MS} ms for the default lease`,
    "Sentinel abandons a promotion that takes longer, and starts another",
  );
  const found = `Sentinel's failover-timeout is ${timeoutMs} ms`;
  if (!Number.isFinite(timeoutMs))
    return withSurvival(unknown("failover", "unknown: failover-timeout could not be read", advice), {});
  if (timeoutMs < MAX_PAUSE_MS) return good("failover", found);
  const finding = unsafe("failover", `${found}, so holders lose their locks if a promotion stalls`, advice);
  return withSurvival(finding, { failover: "unknown" });
}

function judgeCluster(knownNodes: number, shards: readonly Shard[]): Finding {
  if (Number.isNaN(knownNodes))
    return incomplete("unknown: the Cluster does not report its size", "grant +cluster|info");
  const examined = clusterNodesOf(shards).length;
  const found = `${examined} of ${knownNodes} Cluster nodes were examined`;
  if (examined === knownNodes) return good("topology", found);
  return incomplete(found, "look in CLUSTER NODES for nodes that are down, unreachable, disconnected or without slots");
}

function clusterNodesOf(shards: readonly Shard[]): Server[] {
  const servers = shards.flatMap(({ master, replicas }) => [master, ...replicas.filter(isSeen)]);
  return servers.filter(({ info }) => info.get("cluster_enabled") === "1");
}

/** An estimate, which assumes that a former master that `minReplicas` depends on has restarted by the promotion. */
export function failoverTimeOf({ shards, topology }: Deployment, minReplicas: number): FailoverTime | undefined {
  if (shards.every(({ master }) => master.info.get("connected_slaves") === "0")) return undefined;
  const needsFormerMaster = minReplicas > 0 && shards.some(({ replicas }) => replicas.length <= minReplicas);
  let ms = NaN;
  if (topology.kind === "sentinel") {
    const detectionMs = Math.max(...topology.sentinels.filter(isSeen).map(({ downAfterMs }) => downAfterMs));
    ms = detectionMs + PROMOTION_MS + (needsFormerMaster ? DEMOTION_MS + SYNC_DELAY_MS : 0);
  } else if (topology.kind === "cluster") {
    const timeoutMs = Math.max(...clusterNodesOf(shards).map(({ nodeTimeoutMs }) => nodeTimeoutMs));
    ms = Math.ceil(timeoutMs * NODE_TIMEOUTS_PER_DETECTION) + PROMOTION_MS + (needsFormerMaster ? SYNC_DELAY_MS : 0);
  }
  return { ms: Number.isFinite(ms) ? ms : undefined };
}
