/** Judges the settings of each master and of its replicas. */
import { FULL_MEMORY_ADVICE, isMemoryFull, mayHaveAbsentReplicas } from "../../../clients/redis/doctor/server-state.ts";
import { ENABLE_PERSISTENCE, WITHOUT_CONFIG } from "../../../clients/redis/doctor/persistence.ts";
import { runIdOf } from "../../../clients/redis/index.ts";
import { judgeClock, MAX_MEMBER_SKEW_MS } from "../../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../../core/diagnostics/finding.ts";
import { guardedLoss } from "../../../core/diagnostics/recovery-findings.ts";
import { FLUSH_COST, orFencing, withCost } from "../../../core/diagnostics/remedy.ts";
import { withSurvival } from "../../../core/diagnostics/survival.ts";
import { evictsOnlyExpiringKeys, judgeEviction, needsProtection } from "../eviction/policy.ts";
import type { RedisStoreOptions } from "../options.ts";
import { judgeMaster, judgeVersion, notReported } from "../server-check.ts";
import {
  type Deployment,
  isSeen,
  isStreamReader,
  type Server,
  type Shard,
  type Topology,
  type UnseenMember,
} from "./facts.ts";

const SURVIVAL = { good: "yes", unknown: "unknown", unsafe: "no", broken: "unknown" } as const;
const WAIT_COST =
  "while a replica is down, no lock is granted or renewed, so holders lose their locks; the same applies after a failover until the former master returns";

/** `hasPause`: whether grants pause after a restart or a failover. */
export function judgeShards({ shards, topology }: Deployment, options: RedisStoreOptions, hasPause = false): Finding[] {
  return shards.flatMap((shard) => {
    const { master, replicas, isIndexDenied } = shard;
    const persistence = judgePersistence(master, hasPause);
    const own = [
      ...judgeMaster(master.info),
      judgeEviction(master.info, options, isIndexDenied),
      withSurvival(persistence, { restart: SURVIVAL[persistence.verdict] }),
      judgeReplication(shard, topology, options.minReplicas, hasPause),
      judgePermissions(master, options.prefix),
      isSeen(master.clock) ? judgeClock(master.clock.offsetMs) : unknownClock(master.clock.failure),
    ];
    if (isMemoryFull(master.info)) own.push(broken("memory", "the server has reached maxmemory", FULL_MEMORY_ADVICE));
    return [
      ...(shards.length === 1 ? own : about(`master ${master.address}`, own)),
      ...replicas.flatMap((each) =>
        about(`replica ${each.address}`, judgeReplica(each, shard, topology, options, hasPause)),
      ),
    ];
  });
}

function about(member: string, findings: readonly Finding[]): Finding[] {
  return findings.map((finding) => ({ ...finding, found: `${member}: ${finding.found}` }));
}

function decidesFailover(finding: Finding): Finding {
  return withSurvival(finding, { failover: SURVIVAL[finding.verdict] });
}

function judgePersistence(
  { persistence: { level, found, advice = ENABLE_PERSISTENCE } }: Server,
  hasPause: boolean,
): Finding {
  if (level === "durable") return good("persistence", found);
  if (hasPause && level === "delayed")
    return guardedLoss("persistence", "the append-only file is flushed after the reply", "restart");
  const limit =
    hasPause && level === "none"
      ? "; the pause covers an empty restart only if an earlier client reconnects within two seconds"
      : "";
  const addsFlushes = level === "delayed" || advice === ENABLE_PERSISTENCE || advice === WITHOUT_CONFIG;
  const remedy = addsFlushes ? withCost(advice, FLUSH_COST) : advice;
  return (level === "unknown" ? unknown : unsafe)("persistence", found + limit, orFencing(remedy));
}

function judgePermissions({ missingCommands }: Server, prefix: string): Finding {
  const advice = "grant the permissions listed in docs/engines/redis.md";
  if (missingCommands === undefined) {
    const found = "unknown: the server cannot report permissions, which requires Redis 7";
    return withSurvival(unknown("rights", found, advice), {});
  }
  if (missingCommands === "") return good("rights", "the user may run all required commands");
  const found = `the user may not run ${missingCommands} on ${prefix}*`;
  if (missingCommands.split(" ").every((command) => command === "scan" || command === "restore")) {
    return good("rights", found, "listing locks requires SCAN, and queueing during resharding requires RESTORE");
  }
  return broken("rights", found, advice);
}

function unknownClock(reason: string): Finding {
  return unknown("clock", `unknown: ${reason}`, "check that NTP synchronizes every server");
}

/** Whether every replica that can be promoted must acknowledge each grant. */
function judgeReplication(
  { master: { info }, replicas }: Shard,
  topology: Topology,
  minReplicas: number,
  hasPause: boolean,
): Finding {
  const connected = Number(info.get("connected_slaves"));
  if (Number.isNaN(connected)) return decidesFailover(notReported("replicas"));
  const sentinels = topology.kind === "sentinel" ? topology.sentinels.filter(isSeen) : [];
  const total = Math.max(connected, ...sentinels.map(({ replicaCount }) => replicaCount));
  const found = `${connected}${total > connected ? ` of ${total}` : ""} connected, minReplicas is ${minReplicas}`;
  const doubt = (reason: string, advice: string): Finding =>
    decidesFailover(unknown("replicas", `${found}, ${reason}`, advice));
  if (connected < minReplicas) {
    const advice = "start the replicas or lower minReplicas; no grant can be confirmed until then";
    return broken("replicas", found, withCost(advice, "with a lower value, a failover can lose a granted lock"));
  }

  const declining = replicas.filter((each) => isSeen(each) && each.declinesPromotion).length;
  const candidates = total - declining - replicas.filter(isStreamReader).length;
  if (!hasPause && candidates > 0 && minReplicas === 0) {
    const risk = `${found}, so a failover can lose a granted lock`;
    return decidesFailover(
      unsafe("replicas", risk, orFencing(withCost(`add minReplicas=${total} to the URL`, WAIT_COST))),
    );
  }
  const cannotFailOver = total === (topology.kind === "sentinel" ? declining : 0);
  // WAIT counts any replica, so one that is never promoted can acknowledge in place of one that is.
  if (!hasPause && total > minReplicas && !cannotFailOver) {
    const advice = "make sure that a failover promotes the most up-to-date replica, or raise minReplicas";
    return doubt(
      "so a failover to a replica that lags can lose a granted lock",
      orFencing(withCost(advice, WAIT_COST)),
    );
  }
  if (replicas.length < connected) return doubt("but not all have a known address", "check each replica's settings");
  // Sentinels and Cluster nodes remember absent replicas, which `judgeTopology` reports.
  if (topology.kind === "endpoint" && mayHaveAbsentReplicas(info)) {
    let advice =
      "a failover to a disconnected replica loses locks: reconnect each and count it in minReplicas, then run CONFIG RESETSTAT";
    if (connected === 0) advice += "; if it was a backup tool or is retired, also wait for repl-backlog-ttl";
    return doubt(
      "but a replica has left or reconnected, and the server keeps no list of them",
      orFencing(withCost(advice, WAIT_COST)),
    );
  }
  if (cannotFailOver) return withSurvival(good("replicas", found), { failover: "not-applicable" });
  if (total > minReplicas) return guardedLoss("replicas", found, "failover");
  const advice = "grants and renewals pause while any server is down, even after a failover, so restart it promptly";
  const keptOnlyIf = { failover: "the former master returns as a replica before the lease expires" };
  return decidesFailover({ ...good("replicas", found, advice), keptOnlyIf });
}

/** Judges a replica as the master that it may become. Returns its problems, or one good finding. */
function judgeReplica(
  replica: Server | UnseenMember,
  shard: Shard,
  topology: Topology,
  options: RedisStoreOptions,
  hasPause: boolean,
): Finding[] {
  if (!isSeen(replica)) return [notExamined(replica.failure)];
  const doubt = whyNotIdentified(replica, shard);
  if (doubt !== undefined) return [notExamined(doubt)];
  if (replica.declinesPromotion && topology.kind === "sentinel")
    return [good("replica", "replica-priority is 0, so Sentinel never promotes it")];
  const problems = [
    judgeVersion(replica.info),
    judgePersistence(replica, hasPause),
    judgeReplicaEviction(replica, shard, options),
    judgeReplicaClock(replica, shard.master),
    judgePermissions(replica, options.prefix),
    judgeReplicaWrites(replica, shard),
    judgeChain(replica),
  ].filter(({ verdict }) => verdict !== "good");
  if (problems.length === 0)
    return [good("replica", "persistence, eviction policy, clock and permissions are correct")];
  return problems.map(({ subject, found, verdict, advice }) => {
    if (replica.declinesPromotion)
      return decidesFailover(unknown(subject, found, `never promote it manually, or ${advice}`));
    // A fault that would be "broken" on a master does not stop locks until the replica is promoted.
    const finding = (verdict === "unknown" ? unknown : unsafe)(subject, found, advice);
    const survival = SURVIVAL[verdict];
    // When all servers restart, a replica that is back first can be promoted.
    return withSurvival(finding, { failover: survival, ...(subject === "persistence" && { restart: survival }) });
  });
}

function notExamined(reason: string): Finding {
  const advice =
    "make it reachable with the master's login and TLS settings, or check its persistence, maxmemory-policy and clock";
  return withSurvival(unknown("replica", `not examined: ${reason}`, advice), {
    restart: "unknown",
    failover: "unknown",
  });
}

/** Behind NAT, the address that a master lists can lead to any server. */
function whyNotIdentified({ info }: Server, { master, replicas }: Shard): string | undefined {
  if (info.get("role") !== "slave") return "the address does not lead to a replica";
  if (info.get("master_link_status") !== "up") return "it is not synchronized with its master";
  if (info.get("master_replid") !== master.info.get("master_replid")) return "it follows another master";
  const runId = runIdOf(info);
  const same = replicas.filter((each) => isSeen(each) && runIdOf(each.info) === runId);
  if (same.length <= 1) return undefined;
  if (runId === undefined) return "it hides its run_id, so another replica's address may lead to the same server";
  return "several replicas' addresses lead to this server";
}

function judgeReplicaEviction({ info }: Server, shard: Shard, options: RedisStoreOptions): Finding {
  const finding = judgeEviction(info, options, shard.isIndexDenied);
  const evictsExpiringKeys = evictsOnlyExpiringKeys(info) && info.get("maxmemory") !== "0";
  // The master's policy decides whether locks are written with an expiry.
  if (finding.verdict !== "good" || !evictsExpiringKeys || needsProtection(shard.master.info, options)) return finding;
  const found = `maxmemory-policy is ${info.get("maxmemory_policy")}, unlike the master's, so it can evict locks once promoted`;
  return unsafe("eviction", found, "give all servers the same policy");
}

function judgeReplicaClock({ clock }: Server, master: Server): Finding {
  if (!isSeen(clock)) return unknownClock(clock.failure);
  if (!isSeen(master.clock)) return unknownClock("the master's clock could not be read");
  const skewMs = Math.round(clock.offsetMs - master.clock.offsetMs);
  const errorMs = Math.ceil(clock.errorMs + master.clock.errorMs);
  const found = `its clock is ${Math.abs(skewMs)} ms ${skewMs < 0 ? "behind" : "ahead of"} the master's`;
  if (Math.abs(skewMs) + errorMs <= MAX_MEMBER_SKEW_MS) return good("clock", found);
  if (Math.abs(skewMs) - errorMs <= MAX_MEMBER_SKEW_MS) return unknownClock(`${found}, plus or minus ${errorMs} ms`);
  return unsafe("clock", found, "a failover to the server that is ahead expires leases early: run NTP on both");
}

/** A replica ignores these limits until it is promoted. */
function judgeReplicaWrites({ info, minReplicasToWrite }: Server, { replicas }: Shard): Finding {
  if (isMemoryFull(info))
    return broken("memory", "it has reached maxmemory, so it grants no lock once promoted", FULL_MEMORY_ADVICE);
  if (minReplicasToWrite > replicas.length) {
    const found = `min-replicas-to-write is ${minReplicasToWrite}, so it refuses renewals once promoted`;
    return broken("replica", found, `set it to at most ${replicas.length}`);
  }
  return good("replica", "it accepts writes once promoted");
}

function judgeChain({ info }: Server): Finding {
  if (info.get("connected_slaves") === "0") return good("replica", "it has no replicas of its own");
  const found = "it has replicas of its own, which minReplicas does not count";
  return unknown("replica", found, "connect them to the master, or make sure that they are never promoted");
}
