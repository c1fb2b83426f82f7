/**
 * The wait-for graph. Its nodes are lock names, because a blocked request waits for every holder of its name. A nested
 * request is an edge from each name that it holds to the name that it waits for, and a cycle is a deadlock.
 */
import type { DeadlockMember } from "../../../runtime/errors.ts";
import { serializable } from "../../../runtime/json.ts";
import type { Client, Queue, QueueEntry } from "../../contract/engine.ts";
import { type HeldName, labelled, unpackWait } from "../codec.ts";

/** A pending request that was made while holding other locks. */
export interface NestedWaiter {
  /** Unique in the store. A later request sorts higher, as far as the clocks agree. */
  readonly key: string;
  readonly mayReject: boolean;
  readonly holds: HeldName[];
}

export interface Edge {
  /** The key of the waiter. */
  readonly waiter: string;
  readonly mayReject: boolean;
  readonly member: DeadlockMember;
}

export function waiterKey(waitId: string, client: Client): string {
  return `${waitId} ${labelled(client).clientId}`;
}

/** Pairs each entry with what it has published. A supplementary request is merged into the entry that it belongs to. */
export function withWaiters(queue: Queue): [entry: QueueEntry, waiter: NestedWaiter | undefined][] {
  const waiters = new Map<string, NestedWaiter>();
  const entries: [QueueEntry, NestedWaiter | undefined][] = [];
  for (const entry of queue) {
    const wait = entry.token === null ? unpackWait(entry.value) : undefined;
    if (wait === undefined) {
      entries.push([entry, undefined]);
      continue;
    }
    const key = waiterKey(wait.id, entry.client);
    const waiter = waiters.get(key) ?? { key, mayReject: wait.mayReject, holds: [] };
    if (!waiters.has(key)) entries.push([entry, waiter]);
    waiters.set(key, waiter);
    waiter.holds.push(...wait.holds);
  }
  return entries;
}

/** The edges whose request is blocked, and whose hold is current. */
export function edgesOf(queues: ReadonlyMap<string, Queue>): Edge[] {
  const holders = new Map<string, QueueEntry>();
  for (const [name, queue] of queues) {
    for (const entry of queue)
      if (entry.token !== null && entry.isReleased !== true) holders.set(`${entry.token} ${name}`, entry);
  }
  const edges: Edge[] = [];
  for (const [waitsFor, queue] of queues) {
    let isBlocked = false;
    for (const [{ mode }, waiter] of withWaiters(queue)) {
      // A reader waits for other readers only if an exclusive request is ahead of it.
      isBlocked ||= mode === "exclusive";
      if (waiter === undefined || !isBlocked) continue;
      for (const { name, token } of waiter.holds) {
        const holder = holders.get(`${token} ${name}`);
        if (holder === undefined) continue;
        const { label, host, pid } = labelled(holder.client);
        const member = serializable({ label, host, pid, holds: name, token, waitsFor });
        edges.push({ waiter: waiter.key, mayReject: waiter.mayReject, member });
      }
    }
  }
  return edges;
}

/** The edges of `later` that are also in `earlier`. All of them existed at one moment between the two readings. */
export function commonEdges(earlier: readonly Edge[], later: readonly Edge[]): Edge[] {
  const keyOf = ({ waiter, member }: Edge): string => `${waiter} ${member.token} ${member.holds}`;
  const keys = new Set(earlier.map(keyOf));
  return later.filter((edge) => keys.has(keyOf(edge)));
}

export class WaitGraph {
  readonly #byWaiter: Map<string, Edge[]>;
  readonly #byHeldName: Map<string, Edge[]>;

  constructor(edges: readonly Edge[]) {
    this.#byWaiter = Map.groupBy(edges, ({ waiter }) => waiter);
    this.#byHeldName = Map.groupBy(edges, ({ member }) => member.holds);
  }

  /** A shortest cycle that starts with `waiter` and otherwise has only edges that `allows` accepts. */
  cycleOf(waiter: string, allows: (edge: Edge) => boolean = () => true): DeadlockMember[] | undefined {
    const own = new Map(this.#byWaiter.get(waiter)?.map(({ member }) => [member.holds, member]));
    const [first] = own.values();
    if (first === undefined) return undefined;
    const reachedBy = new Map<string, DeadlockMember | undefined>([[first.waitsFor, undefined]]);
    for (const name of reachedBy.keys()) {
      const start = own.get(name);
      if (start !== undefined) {
        const path: DeadlockMember[] = [];
        for (let step = reachedBy.get(name); step !== undefined; step = reachedBy.get(step.holds)) path.push(step);
        return [start, ...path.toReversed()];
      }
      for (const edge of this.#byHeldName.get(name) ?? [])
        if (!reachedBy.has(edge.member.waitsFor) && allows(edge)) reachedBy.set(edge.member.waitsFor, edge.member);
    }
    return undefined;
  }

  /**
   * The waiters to reject, each with its cycle. Those that may be rejected are considered oldest first, and one is a
   * victim if it closes a cycle among the survivors. Every process thus chooses the same victims, and overlapping
   * cycles can share one.
   */
  victims(): Map<string, DeadlockMember[]> {
    const victims = new Map<string, DeadlockMember[]>();
    const survivors = new Set<string>();
    for (const waiter of [...this.#byWaiter.keys()].sort()) {
      if (this.#byWaiter.get(waiter)?.[0]?.mayReject !== true) continue;
      const cycle = this.cycleOf(waiter, (edge) => !edge.mayReject || survivors.has(edge.waiter));
      if (cycle === undefined) survivors.add(waiter);
      else victims.set(waiter, cycle);
    }
    return victims;
  }
}
