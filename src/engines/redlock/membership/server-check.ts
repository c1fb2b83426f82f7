/** Reasons why a server cannot be a node. */
import { type Finding, refusalFor, unsafe } from "../../../core/diagnostics/finding.ts";
import { ConfigError } from "../../../runtime/errors.ts";
import { temporaryError } from "../../../runtime/temporary-condition.ts";
import { runIdOf, type ServerInfo } from "../../../clients/redis/info.ts";
import type { NodeRecord } from "./node-view.ts";
import { FORMAT } from "../scripts.ts";
import type { Settings } from "../options.ts";

export function settingsProblem(address: string, info: ServerInfo, { accepted }: Settings): ConfigError | undefined {
  const version = info.get("redis_version") ?? "";
  // The scripts use SET … KEEPTTL.
  if (Number.parseInt(version, 10) < 6) {
    return new ConfigError(`${address} runs Redis ${version}; Redlock requires Redis 6 or later`);
  }
  if (info.get("role") !== "master") {
    return temporaryError("read-only", `${address} is a replica; Redlock nodes must be independent primaries`);
  }
  if (info.get("cluster_enabled") === "1") {
    return new ConfigError(`${address} is part of a Redis Cluster; Redlock nodes must be standalone servers`);
  }
  const eviction = refusalFor(judgeEviction(address, info), accepted);
  if (eviction !== undefined) return new ConfigError(eviction);
  if (runIdOf(info) !== undefined) return undefined;
  return new ConfigError(
    `${address} reports no run_id in INFO, or only zeros. Redlock requires it to detect restarts, so use another server.`,
  );
}

export function judgeEviction(address: string, info: ServerInfo): Finding[] {
  const policy = info.get("maxmemory_policy") ?? "noeviction";
  if (policy === "noeviction" || info.get("maxmemory") === "0") return [];
  const found = `${address} evicts keys when its memory is full (${policy}), so a lock can be granted twice`;
  return [unsafe("eviction", found, "set maxmemory-policy to noeviction")];
}

export function formatProblem(address: string, record: NodeRecord, settings: Settings): ConfigError | undefined {
  const { format, nodes, maxTtlMs } = record;
  if (!(format <= FORMAT)) {
    return new ConfigError(
      `${address} stores locks in format ${format}, but this release supports formats up to ${FORMAT}. Upgrade Holdfast.`,
    );
  }
  if (format !== 1 || nodes === 0 || (nodes === settings.nodes && maxTtlMs === settings.maxTtlMs)) return undefined;
  return new ConfigError(
    `${address} belongs to a deployment with ${nodes} nodes and a maxTtlMs of ${maxTtlMs}; this client has ` +
      `${settings.nodes} and ${settings.maxTtlMs}. Keep both values when upgrading.`,
  );
}
