/** Combines the nodes' reports of holders, waiters and names, and evicts holders. */
import type { Client, Queue, QueueEntry } from "../../core/contract/engine.ts";
import { isClaimId } from "./claim.ts";
import type { Announcement } from "./local-queue.ts";
import type { NodeGroup } from "./node-group.ts";
import type { RedlockNode } from "./node.ts";
import { askQuorum } from "./quorum.ts";
import { CHANNEL_PREFIX, EVICT, globOf, INSPECT, LIST_NAMES, lockKey, NODE_KEY, PREFIX, waitKey } from "./scripts.ts";
import { holderLeftMs } from "./settings.ts";

/** A page blocks the node, so pages grow beyond the minimum only while they take less than `PAGE_MS`. */
const MIN_PAGE_KEYS = 10_000;
const MAX_PAGE_KEYS = 40_000;
/** Well below the shortest time after which clients replace a silent connection. */
const PAGE_MS = 100;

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

/** The queues of `lockNames`, in one round trip. */
export async function inspectMany(group: NodeGroup, lockNames: readonly string[]): Promise<Queue[]> {
  const keys = lockNames.flatMap((name) => [lockKey(name), waitKey(name)]);
  const replies = await askQuorum(group, (node) => node.eval(INSPECT, keys, []));
  return lockNames.map((_, index) =>
    queueOf(
      group,
      replies.map((reply) => reportOf(reply, index)),
    ),
  );
}

/** The holder, if a majority of the nodes agree on one, then the waiters, oldest first. */
function queueOf(group: NodeGroup, reports: readonly NodeReport[]): Queue {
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

function reportOf(reply: readonly unknown[], position: number): NodeReport {
  const state = reply[3 + position] as readonly unknown[];
  const nowMs = Number(reply[1]) * 1_000 + Number(reply[2]) / 1_000;
  const waiting = new Map<string, Announcement>();
  for (let index = 1; index + 1 < state.length; index += 2) {
    const [, expiry, json] = /^(\d+)\|(.*)$/s.exec(String(state[index + 1])) ?? [];
    if (json === undefined || Number(expiry) <= nowMs) continue;
    waiting.set(String(state[index]), JSON.parse(json) as Announcement);
  }
  return { lock: lockOf(String(state[0]), nowMs), waiting };
}

/** Returns undefined if no lease is active. */
function lockOf(record: string, nowMs: number): LockView | undefined {
  const [, requestId = "", counter, seconds, micros, leaseMs, since, client] =
    /^([^|]*)\|(\d+)\|\d\|(\d+)\|(\d+)\|(\d+)\|(\d*)\|(.*)$/s.exec(record) ?? [];
  const fromMs = Number(seconds) * 1_000 + Number(micros) / 1_000;
  const leftMs = fromMs + Number(leaseMs) - nowMs;
  if (client === undefined || leftMs <= 0 || isClaimId(requestId)) return undefined;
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

/** The names that have a holder or a waiter. The nodes are scanned concurrently, and a majority must finish. */
export async function* names(group: NodeGroup, prefix: string): AsyncIterable<string> {
  const seen = new Set<string>();
  const cursors = new Map<RedlockNode, { readonly run: string; readonly cursor: string; readonly keys: number }>();
  const found: string[] = [];
  /** Resolves to true when the node is finished. */
  const nextPage = async (node: RedlockNode): Promise<boolean> => {
    const { run } = node.view;
    const previous = cursors.get(node);
    if (previous?.cursor === "0") return true;
    const pattern = `${globOf(node.source.keyPrefix + PREFIX)}????:${globOf(prefix)}*`;
    const keys = previous?.keys ?? MIN_PAGE_KEYS;
    const startMs = group.clock.monotonicMs();
    const args = [previous?.run === run ? previous.cursor : "0", pattern, String(keys)];
    const [cursor = "0", , , ...page] = (await node.eval(LIST_NAMES, [NODE_KEY], args)).map(String);
    const affordable = Math.floor((keys * PAGE_MS) / (group.clock.monotonicMs() - startMs));
    cursors.set(node, { run, cursor, keys: Math.max(MIN_PAGE_KEYS, Math.min(MAX_PAGE_KEYS, affordable)) });
    for (const name of page) {
      if (!seen.has(name)) found.push(name);
      seen.add(name);
    }
    return cursor === "0";
  };
  for (let isFinished = false; !isFinished;) {
    isFinished = (await askQuorum(group, nextPage)).every(Boolean);
    yield* found.splice(0);
  }
}

/** Evicts the holder of `name` with `token`. False if no node has it. */
export async function evict(group: NodeGroup, name: string, token: bigint): Promise<boolean> {
  const args = [String(token), String(group.settings.rememberMs), CHANNEL_PREFIX, name];
  let wasHeld = false;
  await askQuorum(group, async (node) => {
    const [evicted] = await node.eval(EVICT, [lockKey(name), waitKey(name), NODE_KEY], args);
    wasHeld ||= Number(evicted) === 1;
  });
  return wasHeld;
}
