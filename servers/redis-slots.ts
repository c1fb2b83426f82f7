/** Moves hash slots between the nodes of a private Redis Cluster while clients use them. */
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { requireProgram } from "./programs.ts";
import { REDIS_ADMIN_PASSWORD, REDIS_PACKAGE, type RedisServer } from "./redis.ts";

const MIGRATE_TIMEOUT_MS = 5_000;
const KEYS_PER_BATCH = 100;

/**
 * Moves one slot key by key, waiting `pauseMs` before each key and before finishing. Meanwhile the slot is split
 * between two nodes. `nodes` lists all masters.
 */
export async function moveSlot(
  nodes: readonly RedisServer[],
  slot: number,
  from: RedisServer,
  to: RedisServer,
  pauseMs = 0,
): Promise<void> {
  const [fromId, toId] = [await from.command("CLUSTER", "MYID"), await to.command("CLUSTER", "MYID")].map(String);
  await to.command("CLUSTER", "SETSLOT", slot, "IMPORTING", fromId ?? "");
  await from.command("CLUSTER", "SETSLOT", slot, "MIGRATING", toId ?? "");
  for (;;) {
    const keys = (await from.command("CLUSTER", "GETKEYSINSLOT", slot, KEYS_PER_BATCH)) as string[];
    for (const key of keys) {
      await sleep(pauseMs);
      await from.command("MIGRATE", "127.0.0.1", to.port, key, 0, MIGRATE_TIMEOUT_MS, "AUTH", REDIS_ADMIN_PASSWORD);
    }
    await sleep(pauseMs);
    if (keys.length === 0) break;
  }
  for (const node of [to, from, ...nodes]) await node.command("CLUSTER", "SETSLOT", slot, "NODE", toId ?? "");
}

/**
 * Moves the lowest `count` slots of a node with `redis-cli --cluster reshard`, as operators do. Rejects with its output
 * if it fails.
 */
export async function reshard(from: RedisServer, to: RedisServer, count: number): Promise<void> {
  const [fromId, toId] = [await from.command("CLUSTER", "MYID"), await to.command("CLUSTER", "MYID")].map(String);
  const address = `127.0.0.1:${from.port}`;
  const options = ["--cluster-from", fromId, "--cluster-to", toId, "--cluster-slots", count, "--cluster-yes"];
  const words = ["-a", REDIS_ADMIN_PASSWORD, "--cluster", "reshard", address, ...options].map(String);
  const { stdout } = await promisify(execFile)(await requireProgram("redis-cli", REDIS_PACKAGE), words);
  if (/\[ERR\]|Target key name already exists|BUSYKEY/.test(stdout))
    throw new Error(`redis-cli gave up:\n${stdout.slice(-2_000)}`);
}
