/**
 * Deadlock detection. A nested request publishes the locks that its caller holds, and looks for a cycle once it has
 * waited for a while. internals/design/core.md explains the protocol.
 */
import type { Alarm } from "../../../runtime/alarms.ts";
import { sleep } from "../../../runtime/clock.ts";
import { DeadlockError, type DeadlockMember, describeCycle, printable } from "../../../runtime/errors.ts";
import { serializable } from "../../../runtime/json.ts";
import { warn } from "../../../runtime/warning.ts";
import type { Queue } from "../../contract/engine.ts";
import { inspectMany, MAX_INSPECTED_NAMES } from "../../contract/inspect-many.ts";
import { MAX_VALUE_BYTES } from "../../contract/name.ts";
import { deadlocks } from "../channels.ts";
import { packWait, shortValueBytes } from "../codec.ts";
import type { Hold } from "../holds/hold.ts";
import type { HoldKeeper } from "../holds/hold-keeper.ts";
import { type ResolvedRequest, specOf } from "../options.ts";
import { membersOf, pathsFrom, type ScopedWait } from "./turn-waits.ts";
import { commonEdges, edgesOf, WaitGraph, waiterKey, withWaiters } from "./wait-graph.ts";

/** The interval between the checks of one request doubles from the first to the maximum. */
const FIRST_CHECK_MS = 1_000;
const MAX_CHECK_MS = 5_000;
/**
 * The shortest interval: before a timeout, and after a recent rejection, because the queues behind it often deadlock
 * again.
 */
const MIN_CHECK_MS = 100;
const RECENT_MS = 10_000;
/** Bounds one search. */
const MAX_WAITS_PER_SEARCH = 500;
const MAX_FOLLOWED_NAMES = 5_000;
const MAX_SUPPLEMENTS = 8;
const MAX_PROXIES = 32;
const MAX_SELF_WAITS = 10;

const ORDER_ADVICE = "Acquire locks in the same order, or use acquireAll.";
const SELF_ADVICE =
  "Do not await a request inside the callback that holds its lock, or use a mutex with { reentrant: true }.";

/**
 * A nested request of this manager that has not been granted yet, or a proxy. A proxy publishes the holds of a request
 * that waits for its turn, as if that request waited for the name that the running branch waits for.
 */
interface Wait extends ScopedWait {
  readonly id: string;
  readonly order: number;
  readonly holds: readonly Hold[];
  /** The holds that other clients cannot see. */
  unpublished: readonly Hold[];
  /** When it times out. Monotonic. */
  readonly untilMs: number;
  /** Present if it may be rejected. */
  readonly rejection: AbortController | undefined;
  /** All that have been sent, so that a store that refuses them is not retried indefinitely. */
  readonly supplements: AbortController[];
  intervalMs: number;
  alarm?: Alarm;
  wasInCycle?: boolean;
  /** Present on a proxy: the waits that it stands for. It ends with the first of them. */
  readonly path?: readonly Wait[];
  proxies?: Set<Wait>;
}

/** Any holder of a semaphore may release a permit, and a candidate is meant to wait indefinitely. */
export function canDeadlock({ mode, limit, isElection }: Pick<Hold, "mode" | "limit" | "isElection">): boolean {
  return !isElection && (mode === "exclusive" || limit === Infinity);
}

/**
 * By default a request for a lock that its caller holds is spared: it may come from an event listener that the callback
 * does not await.
 */
function mayReject({ resolved, turn }: ScopedWait, holds: readonly Hold[]): boolean {
  if (resolved.onDeadlock !== undefined) return resolved.onDeadlock === "reject";
  return turn !== undefined || !holds.some(({ name }) => name === resolved.name);
}

export class DeadlockDetector {
  readonly #keeper: HoldKeeper;
  readonly #waits = new Set<Wait>();
  readonly #due = new Set<Wait>();
  /** Holds that were part of a cycle that has been reported. */
  readonly #reported = new WeakSet<Hold>();
  /** The names that have been reported as waiting for themselves. */
  readonly #selfWaits = new Set<string>();
  /** Monotonic. */
  #rejectedAtMs = -Infinity;
  #lastId = 0;
  #isSearching = false;

  constructor(keeper: HoldKeeper) {
    this.#keeper = keeper;
  }

  /** Calls `request` with options that publish `holds`, and looks for a cycle until it settles. */
  async watch<T>(
    given: ScopedWait,
    holds: readonly Hold[],
    untilMs: number,
    request: (resolved: ResolvedRequest) => Promise<T>,
  ): Promise<T> {
    const { resolved } = given;
    const { signal, progress } = resolved;
    const order = ++this.#lastId;
    const id = `${Math.floor(this.#keeper.clock.wallMs()).toString(36)}.${order.toString(36)}`;
    const rejection = mayReject(given, holds) ? new AbortController() : undefined;
    // A scheduled job publishes its run, so it can only use supplements.
    const maxBytes = resolved.value === undefined ? shortValueBytes(resolved.client) : 0;
    const { value = resolved.value, count } = packWait({ id, mayReject: rejection !== undefined, holds }, maxBytes);
    const wait: Wait = {
      ...given,
      id,
      order,
      holds,
      unpublished: holds.slice(count),
      untilMs,
      rejection,
      supplements: [],
      intervalMs: this.#keeper.clock.monotonicMs() - this.#rejectedAtMs < RECENT_MS ? MIN_CHECK_MS : FIRST_CHECK_MS,
    };
    const onAbort = (): void => rejection?.abort(signal?.reason);
    if (signal?.aborted) onAbort();
    if (rejection !== undefined) signal?.addEventListener("abort", onAbort, { once: true });
    this.#waits.add(wait);
    this.#schedule(wait);
    try {
      const result = await request({ ...resolved, value, signal: rejection?.signal ?? signal });
      progress.cycle = undefined;
      return result;
    } finally {
      signal?.removeEventListener("abort", onAbort);
      this.#end(wait);
    }
  }

  #end(wait: Wait): void {
    this.#waits.delete(wait);
    this.#due.delete(wait);
    wait.alarm?.cancel();
    for (const supplement of wait.supplements) supplement.abort();
    for (const proxy of wait.proxies ?? []) this.#end(proxy);
    for (const member of wait.path ?? []) member.proxies?.delete(wait);
    if (wait.path !== undefined) this.#conclude(wait, undefined, false);
  }

  #schedule(wait: Wait): void {
    const { alarms, clock } = this.#keeper;
    const nowMs = clock.monotonicMs();
    const delayMs = Math.max(MIN_CHECK_MS, Math.min(wait.intervalMs, (wait.untilMs - nowMs) / 2));
    wait.intervalMs = Math.min(2 * wait.intervalMs, MAX_CHECK_MS);
    wait.alarm = alarms.set(nowMs + delayMs, () => {
      this.#due.add(wait);
      if (!this.#isSearching) void this.#searchWhileDue();
    });
  }

  /** One search runs at a time and serves many requests, so that detection cannot crowd out renewals. */
  async #searchWhileDue(): Promise<void> {
    const { clock } = this.#keeper;
    this.#isSearching = true;
    // Lets the other alarms of this turn run.
    await Promise.resolve();
    while (this.#due.size > 0) {
      const waits = [...this.#due].slice(0, MAX_WAITS_PER_SEARCH);
      for (const wait of waits) this.#due.delete(wait);
      const startMs = clock.monotonicMs();
      // The requests report an outage themselves, and the next check repeats the search.
      await this.#search(waits).catch(() => {});
      for (const wait of waits) if (this.#waits.has(wait)) this.#schedule(wait);
      await sleep(clock, Math.min(Math.max(MIN_CHECK_MS, 2 * (clock.monotonicMs() - startMs)), MAX_CHECK_MS));
    }
    this.#isSearching = false;
  }

  async #search(due: readonly Wait[]): Promise<void> {
    const waits = due.flatMap((wait) => (wait.turn === undefined ? wait : this.#followTurn(wait)));
    const queues = await this.#follow(waits.flatMap(({ holds }) => holds.map(({ name }) => name)));
    const edges = edgesOf(queues);
    let graph = new WaitGraph(edges);
    const keys = new Map(waits.map((wait) => [wait, waiterKey(wait.id, wait.resolved.client)]));
    const isSuspected = [...keys.values()].some((key) => graph.cycleOf(key) !== undefined);
    // The queues were read at different times, so their edges may never have existed together.
    if (isSuspected) graph = new WaitGraph(commonEdges(edges, edgesOf(await this.#follow([...queues.keys()]))));
    let victims: Map<string, DeadlockMember[]> | undefined;
    for (const [wait, key] of keys) {
      if (!this.#waits.has(wait)) continue;
      const cycle = isSuspected ? graph.cycleOf(key) : undefined;
      const fatal = cycle && wait.rejection && (victims ??= graph.victims()).get(key);
      if (cycle === undefined) this.#supplement(wait, queues);
      this.#conclude(wait, fatal ?? cycle, fatal !== undefined);
    }
  }

  /** Reports a cycle of turns, or returns new proxies for the requests in the store that `start` depends on. */
  #followTurn(start: Wait): Wait[] {
    const proxies: Wait[] = [];
    if (!start.proxies?.size) start.resolved.progress.cycle = undefined;
    for (const path of pathsFrom(start, this.#waits)) {
      const last = path.at(-1) as Wait;
      // The members of a path share their fate, and the latest one that allows rejection is its victim.
      const [victim] = path.filter(({ rejection }) => rejection !== undefined).sort((a, b) => b.order - a.order);
      const holds = start.holds.filter((hold) => !last.holds.includes(hold));
      const id = `${(victim ?? start).id}.${(++this.#lastId).toString(36)}`;
      const { resolved, untilMs } = last;
      const { order, rejection } = victim ?? start;
      // oxfmt-ignore
      const proxy: Wait = {
        id, order, resolved, holds, unpublished: holds, untilMs, rejection, supplements: [], intervalMs: MIN_CHECK_MS, path,
      };
      if (last === start) {
        this.#conclude({ ...proxy, path: path.slice(0, -1) }, membersOf(path).slice(-1), true);
        break;
      }
      const known = [...(start.proxies ?? [])];
      if (holds.length === 0 || known.length >= MAX_PROXIES || known.some((each) => each.resolved === resolved))
        continue;
      for (const member of path) (member.proxies ??= new Set()).add(proxy);
      proxies.push(proxy);
    }
    for (const proxy of proxies) {
      this.#waits.add(proxy);
      this.#schedule(proxy);
    }
    return proxies;
  }

  /** Records the result of a check for timeout errors, and warns or rejects. */
  #conclude(wait: Wait, found: readonly DeadlockMember[] | undefined, isVictim: boolean): void {
    const { path = [wait] } = wait;
    if (found === undefined && wait.wasInCycle !== true) return;
    wait.wasInCycle = found !== undefined;
    const [first, ...rest] = found ?? [];
    const waitsFor = path[0]?.resolved.name ?? "";
    const whole = first && [serializable({ ...first, waitsFor }), ...membersOf(path), ...rest];
    const isEnding = path.some(({ rejection }) => rejection?.signal.aborted);
    for (const [index, member] of path.entries()) {
      const cycle = whole && [...whole.slice(index), ...whole.slice(0, index)];
      member.resolved.progress.cycle = cycle;
      if (cycle === undefined || isEnding || member.rejection !== wait.rejection) continue;
      if (member.rejection === undefined) this.#warn(member, cycle);
      else if (isVictim) this.#reject(member, cycle);
    }
  }

  /** Reads the queues of `names`, then those of the names that their waiters hold, and so on. */
  async #follow(names: readonly string[]): Promise<Map<string, Queue>> {
    const queues = new Map<string, Queue>();
    const known = new Set(names);
    const unread = [...known];
    const maxNames = known.size + MAX_FOLLOWED_NAMES;
    while (unread.length > 0) {
      const batch = unread.splice(0, MAX_INSPECTED_NAMES);
      for (const [index, queue] of (await inspectMany(this.#keeper.engine, batch)).entries()) {
        queues.set(batch[index] as string, queue);
        for (const { name } of withWaiters(queue).flatMap(([, waiter]) => waiter?.holds ?? [])) {
          if (known.has(name) || known.size === maxNames) continue;
          known.add(name);
          unread.push(name);
        }
      }
    }
    return queues;
  }

  /**
   * Publishes the holds that did not fit into the request and that others wait for. A request cannot be changed without
   * losing its position, so a second one is queued behind it and withdrawn with it.
   */
  #supplement(wait: Wait, queues: ReadonlyMap<string, Queue>): void {
    const holds = wait.unpublished.filter(({ name }) => queues.get(name)?.some(({ token }) => token === null));
    if (holds.length === 0 || wait.supplements.length === MAX_SUPPLEMENTS) return;
    const { value, count } = packWait({ id: wait.id, mayReject: wait.rejection !== undefined, holds }, MAX_VALUE_BYTES);
    const published = new Set(holds.slice(0, count));
    const withdrawal = new AbortController();
    wait.unpublished = wait.unpublished.filter((hold) => !published.has(hold));
    wait.supplements.push(withdrawal);
    wait.intervalMs = MIN_CHECK_MS;
    const spec = { ...specOf(wait.resolved, true, true), value, minHoldMs: 0, progress: undefined };
    const request = this.#keeper.engine.request(spec, withdrawal.signal).then((grant) => grant?.discard());
    const ended = (): void => {
      wait.unpublished = [...wait.unpublished, ...published];
    };
    void this.#keeper.during(request).then(ended, ended);
  }

  #warn(wait: Wait, cycle: readonly DeadlockMember[]): void {
    const [own] = holdsIn(cycle, wait);
    if (own === undefined || this.#reported.has(own)) return;
    // The other members in this manager would report the same cycle.
    for (const other of this.#waits) for (const hold of holdsIn(cycle, other)) this.#reported.add(hold);
    this.#publish(wait, cycle, false);
    if (cycle.length > 1) return warn("HOLDFAST_DEADLOCK", printable(`${describeCycle(cycle)}. ${ORDER_ADVICE}`));
    // Queueing a successor without awaiting it is a common idiom, so this is reported once per name.
    if (this.#selfWaits.has(wait.resolved.name) || this.#selfWaits.size === MAX_SELF_WAITS) return;
    this.#selfWaits.add(wait.resolved.name);
    warn("HOLDFAST_NESTED", printable(`${describeCycle(cycle)}. ${SELF_ADVICE}`));
  }

  #reject(wait: Wait, cycle: readonly DeadlockMember[]): void {
    if (holdsIn(cycle, wait).length === 0) return;
    this.#rejectedAtMs = this.#keeper.clock.monotonicMs();
    this.#publish(wait, cycle, true);
    wait.rejection?.abort(new DeadlockError(wait.resolved.name, cycle));
  }

  #publish({ resolved: { name } }: Wait, cycle: readonly DeadlockMember[], isRejected: boolean): void {
    if (deadlocks.hasSubscribers)
      deadlocks.publish({ name, engine: this.#keeper.engine.traits.engine, cycle, isRejected });
  }
}

/** The holds of `wait` that are part of `cycle` and have not been released since it was read. */
function holdsIn(cycle: readonly DeadlockMember[], wait: Wait): Hold[] {
  const isMember = ({ name, token }: Hold): boolean =>
    cycle.some((each) => each.holds === name && each.token === token);
  return wait.holds.filter((hold) => !hold.released && isMember(hold));
}
