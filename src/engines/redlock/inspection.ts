/** What the nodes know, put together: who holds, who waits, which names there are; and eviction by hand. */
import type { Client, Queue, QueueEntry } from "../../core/contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Announcement } from "./local-queue.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import {
  CHANNEL_PREFIX,
  EVICT,
  globOf,
  INSPECT,
  LOCK_PREFIX,
  lockKey,
  NODE_KEY,
  WAIT_PREFIX,
  waitKey,
} from "./scripts.ts";
import { holderLeftMs } from "./settings.ts";

const SCAN_COUNT = 500;

interface LockView {
  readonly requestId: string;
  readonly counter: number;
  readonly sinceMs: number;
  readonly leftMs: number;
  readonly client: Client;
  readonly value: string | undefined;
}

interface NodeReport {
  readonly lock: LockView | undefined;
  /** By wake-up channel: one for each process. */
  readonly waiting: ReadonlyMap<string, Announcement>;
}

/** The queue of `name`: the holder, if a majority of the nodes agree on one, then those who wait, oldest first. */
export async function inspect(group: NodeGroup, name: string): Promise<Queue> {
  const reports = await askAll(group, (node) => node.eval(INSPECT, [lockKey(name), waitKey(name)], []).then(reportOf));
  const waiting = new Map<string, Announcement>();
  for (const report of reports) for (const [channel, view] of report.waiting) waiting.set(channel, view);
  const pending = [...waiting.values()].flatMap(({ clientId, host, pid, waiting: requests }) =>
    requests.map(({ sinceMs, value }): QueueEntry => ({
      ...SOLE,
      token: null,
      client: { clientId, host, pid },
      sinceMs,
      remainingMs: null,
      value,
    })),
  );
  return [...holderOf(group, reports), ...pending.sort((left, right) => left.sinceMs - right.sinceMs)];
}

const SOLE = { mode: "exclusive", limit: 1 } as const;

function holderOf({ settings }: NodeGroup, reports: readonly NodeReport[]): Queue {
  const byRequest = new Map<string, LockView[]>();
  for (const { lock } of reports) {
    if (lock !== undefined) byRequest.set(lock.requestId, [...(byRequest.get(lock.requestId) ?? []), lock]);
  }
  const votes = [...byRequest.values()].find((views) => views.length >= settings.quorum);
  const [first] = votes ?? [];
  if (votes === undefined || first === undefined) return [];
  const counters = votes.map(({ counter }) => counter);
  const token = counters.find((each) => counters.filter((other) => other === each).length >= settings.quorum);
  // Not agreed yet: its ballot is still going on.
  if (token === undefined) return [];
  const lefts = votes.map(({ leftMs }) => leftMs).sort((left, right) => right - left);
  const { client, sinceMs, value } = first;
  return [
    {
      ...SOLE,
      token: BigInt(token),
      client,
      sinceMs,
      remainingMs: holderLeftMs(lefts[settings.quorum - 1] ?? 0, settings),
      value,
    },
  ];
}

function reportOf(reply: readonly unknown[]): NodeReport {
  const nowMs = Number(reply[1]) * 1_000 + Number(reply[2]) / 1_000;
  const waiting = new Map<string, Announcement>();
  for (let index = 4; index + 1 < reply.length; index += 2) {
    const [, expiry, json] = /^(\d+)\|(.*)$/s.exec(String(reply[index + 1])) ?? [];
    if (json === undefined || Number(expiry) <= nowMs) continue;
    waiting.set(String(reply[index]), JSON.parse(json) as Announcement);
  }
  return { lock: lockOf(String(reply[3]), nowMs), waiting };
}

/** Undefined when nobody's lease is running. */
function lockOf(record: string, nowMs: number): LockView | undefined {
  const [, requestId = "", counter, seconds, micros, leaseMs, since, client] =
    /^([^|]*)\|(\d+)\|\d\|(\d+)\|(\d+)\|(\d+)\|(\d*)\|(.*)$/s.exec(record) ?? [];
  const fromMs = Number(seconds) * 1_000 + Number(micros) / 1_000;
  const leftMs = fromMs + Number(leaseMs) - nowMs;
  if (client === undefined || leftMs <= 0) return undefined;
  const { value, ...shown } = JSON.parse(client) as Client & { value?: string };
  return {
    requestId,
    counter: Number(counter),
    sinceMs: since === "" ? Math.floor(fromMs) : Number(since),
    leftMs,
    client: shown,
    value,
  };
}

/** The names that have a holder or somebody waiting, on any node. */
export async function* names(group: NodeGroup, prefix: string): AsyncIterable<string> {
  const seen = new Set<string>();
  for (const node of group.nodes.filter((each) => each.connected)) {
    for (const kind of [LOCK_PREFIX, WAIT_PREFIX]) {
      for await (const found of scan(node, kind, prefix)) {
        if (seen.has(found)) continue;
        const report = reportOf(await node.eval(INSPECT, [lockKey(found), waitKey(found)], []));
        if (report.lock === undefined && report.waiting.size === 0) continue;
        seen.add(found);
        yield found;
      }
    }
  }
}

async function* scan(node: RedlockNode, kind: string, prefix: string): AsyncIterable<string> {
  const { keyPrefix } = node.source;
  const pattern = `${globOf(keyPrefix + kind + prefix)}*`;
  let cursor = "0";
  do {
    const reply = await node.command(["scan", cursor, "match", pattern, "count", String(SCAN_COUNT)]);
    const [next, keys] = reply as [unknown, readonly unknown[]];
    for (const key of keys) yield String(key).slice(keyPrefix.length + kind.length);
    cursor = String(next);
  } while (cursor !== "0");
}

/** Ends the holder of `name` with `token`. False when no node has it. */
export async function evict(group: NodeGroup, name: string, token: bigint): Promise<boolean> {
  const { nodes, settings } = group;
  const args = [String(token), String(settings.rememberMs), CHANNEL_PREFIX, name];
  const found = await askAll(group, (node) =>
    node.eval(EVICT, [lockKey(name), waitKey(name), NODE_KEY], args).then(([ended]) => Number(ended) === 1),
  );
  // The nodes that could not be asked may be a majority that still has the lock.
  if (nodes.length - found.length >= settings.quorum) throw new EngineUnavailableError("too few nodes answered");
  return found.includes(true);
}

/** Asks every node that is connected. Rejects when fewer than a quorum answer. */
async function askAll<T>({ nodes, settings }: NodeGroup, ask: (node: RedlockNode) => Promise<T>): Promise<T[]> {
  const settled = await Promise.allSettled(nodes.map(ask));
  const answers = settled.filter((each) => each.status === "fulfilled").map(({ value }) => value);
  if (answers.length < settings.quorum) {
    const reasons = settled.flatMap((each, index) =>
      each.status === "rejected" ? [`${nodes[index]?.address}: ${(each.reason as Error).message}`] : [],
    );
    throw new EngineUnavailableError(`${answers.length} of ${nodes.length} nodes answered (${reasons.join("; ")})`);
  }
  return answers;
}
