/**
 * Locks that a majority of independent Redis servers agree on. Requests of one process for one name wait in its
 * `LocalQueue`; the first of them competes with other processes. See docs/engines/redlock.md.
 */
import type { AcceptedRisks } from "../../config/accept.ts";
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { unlessAborted } from "../../runtime/abort.ts";
import { Alarms } from "../../runtime/alarms.ts";
import { type Clock, setImmediate } from "../../runtime/clock.ts";
import { withTimeout } from "../../runtime/timeouts.ts";
import { ReleaseRetries } from "../../core/lease/release-retries.ts";
import { Removals } from "../../core/lease/removals.ts";
import type { Engine, Grant, Queue, RequestSpec, Traits, WithdrawOptions } from "../../core/contract/engine.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import { ClosedError, EngineUnavailableError } from "../../runtime/errors.ts";
import type { Markers } from "../../core/contract/markers.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { Acquisition, type AcquisitionParts } from "./request.ts";
import { AttemptLimiter } from "./attempt-limiter.ts";
import { HeldLocks } from "./held-locks.ts";
import { takeOver } from "./take-over.ts";
import { evict } from "./evict.ts";
import { inspectMany, names } from "./inspect.ts";
import { LocalQueue, type LocalRequest } from "./wait.ts";
import { RedlockMarkers } from "./markers.ts";
import { NodeGroup } from "./node-group.ts";
import type { Server } from "./node.ts";
import { Renewals } from "./renew.ts";
import { checkTtl, type Settings } from "./options.ts";
import { Wakeups } from "./wakeups.ts";

export const REDLOCK_TRAITS: Traits = {
  engine: "redlock",
  fair: false,
  shared: false,
  limits: false,
  steal: false,
  minHold: false,
  handOver: true,
  lease: "lease",
  wakeups: "push",
  scope: "network",
  survivesRestart: true,
  survivesFailover: true,
  // The clock guard narrows the hole, it does not close it.
  survivesClockJump: false,
};

/** How long `close` waits for releases. The remaining locks expire with their leases. */
const CLOSE_TIMEOUT_MS = 2_000;
/** How long a crashed waiter remains listed. */
const MAX_ANNOUNCEMENT_MS = 10_000;

export class RedlockEngine implements Engine {
  readonly clock: Clock;
  readonly maxTtlMs: number;
  readonly markers: Markers = new RedlockMarkers(() => this.#open().group);
  readonly #traits: Traits;
  readonly #meteredTraits: Traits;
  readonly #settings: Settings;
  readonly #servers: () => Promise<readonly Server[]>;
  readonly #alarms: Alarms;
  readonly #releases: ReleaseRetries;
  /** The wake-up channel of this process on every node. */
  readonly #channel: string;
  readonly #localQueues = new Map<string, LocalQueue>();
  /** Aborts all requests except inner ones. */
  readonly #withdrawing = new AbortController();
  readonly #onWithdraw = new Set<(reason: unknown) => void>();
  readonly #closing = new AbortController();
  readonly #waiting = new Set<Promise<unknown>>();
  #opened: AcquisitionParts | undefined;
  #closed: Promise<void> | undefined;

  /** `servers` is called by each `open`. */
  constructor(settings: Settings, clock: Clock, servers: () => Promise<readonly Server[]>) {
    this.#traits = withTriggerPoll(REDLOCK_TRAITS, settings.triggerPollMs);
    this.#meteredTraits = withTriggerPoll(REDLOCK_TRAITS, settings.triggerPollMs ?? 0);
    this.#settings = settings;
    this.clock = clock;
    this.maxTtlMs = settings.maxTtlMs;
    this.#servers = servers;
    this.#alarms = new Alarms(clock);
    this.#releases = new ReleaseRetries(clock, this.#alarms);
    this.#channel = newRequestId(clock).slice(0, 12);
  }

  /** A metered node can connect long after `open`, which needs only a majority. */
  get traits(): Traits {
    return this.#opened?.group.nodes.some(({ isMetered }) => isMetered) ? this.#meteredTraits : this.#traits;
  }

  /** "new": no majority may vote yet, and no node has a history. "restarted": the restart guard applies. */
  get startup(): "new" | "restarted" | undefined {
    const group = this.#opened?.group;
    if (group?.isStarting !== true) return undefined;
    return group.hasHistory ? "restarted" : "new";
  }

  /** @internal */
  get accepted(): AcceptedRisks | undefined {
    return this.#settings.accepted;
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor/index.ts")).diagnose(this.#servers, this.#settings, this.clock);
  }

  async open(): Promise<void> {
    const servers = await this.#servers();
    const recheck = (): void => {
      for (const queue of this.#localQueues.values()) queue.wake();
      held.verifyAll();
    };
    const group = new NodeGroup(servers, this.#settings, this.clock, this.#alarms, recheck);
    const held = new HeldLocks(group, () => void wakeups.open());
    const wakeups: Wakeups = new Wakeups(this.#channel, group.nodes, this.#settings, this.clock, {
      isNeeded: () => group.isActive,
      released: (name, node, processes) => this.#localQueues.get(name)?.released(node, processes),
      expires: (name, ms) => this.#localQueues.get(name)?.wakeWithin(ms + 1),
      evicted: (name) => held.verify(name),
      missed: recheck,
    });
    this.#opened = {
      engine: this,
      group,
      releases: this.#releases,
      releasing: new Removals(),
      abandoned: new Removals(),
      renewals: new Renewals(group),
      channel: this.#channel,
      limiter: new AttemptLimiter(),
      withdrawing: this.#withdrawing.signal,
      onWithdraw: this.#onWithdraw,
      wakeups,
      add: (grant) => held.add(grant),
      holds: (name) => held.has(name),
      forget: (grant) => held.delete(grant),
    };
    // The sockets are unreferenced, and no lock manager keeps the process alive yet.
    const alive = this.clock.stayAlive();
    try {
      if (this.#closed !== undefined) throw new ClosedError();
      await group.connect();
    } catch (error) {
      await this.#disconnect();
      throw error;
    } finally {
      alive.cancel();
    }
  }

  async request(spec: RequestSpec, signal?: AbortSignal): Promise<Grant | null> {
    const parts = this.#open();
    checkTtl(spec.ttlMs, this.#settings);
    signal?.throwIfAborted();
    // A request that does not wait does not overtake those that do.
    if (!spec.wait && this.#localQueues.has(spec.name)) {
      // The waiters may be waiting for the nodes rather than for a holder. The read then fails, unless those have restarted.
      if (parts.group.isStarting) throw new EngineUnavailableError(parts.group.outage("").message);
      if (this.#localQueues.get(spec.name)?.isResponding === false)
        await unlessAborted(this.inspect(spec.name), signal);
      // This refusal needs no I/O, so a caller that retries in a loop would keep the waiters and renewals from running.
      await new Promise<void>((resolve) => setImmediate(resolve));
      // The waiters may have been aborted in the same turn.
      if (this.#localQueues.has(spec.name)) return null;
    }
    const ending = spec.isInner === true ? this.#closing.signal : this.#withdrawing.signal;
    ending.throwIfAborted();
    const stop = signal === undefined ? ending : AbortSignal.any([signal, ending]);
    parts.group.enter();
    const waiting = spec.wait ? this.#wait(parts, spec, stop) : new Acquisition(parts, spec, stop).once();
    this.#waiting.add(waiting);
    try {
      return await waiting;
    } finally {
      this.#waiting.delete(waiting);
      parts.group.leave();
    }
  }

  async #wait(parts: AcquisitionParts, spec: RequestSpec, signal: AbortSignal): Promise<Grant> {
    const request: LocalRequest = {
      sinceMs: this.clock.wallMs(),
      pendingTtlMs: Math.min(spec.ttlMs, MAX_ANNOUNCEMENT_MS),
      value: spec.value,
      progress: spec.progress,
      onTurn: undefined,
    };
    const queue = this.#localQueues.get(spec.name) ?? new LocalQueue(parts, spec.name, spec.client);
    const first = queue.requests.length === 0;
    if (first) this.#localQueues.set(spec.name, queue);
    queue.join(request);
    const acquisition = new Acquisition(parts, spec, signal);
    try {
      return await acquisition.wait(queue, request, first);
    } catch (error) {
      acquisition.abandon();
      throw error;
    } finally {
      queue.leave(request);
      if (queue.requests.length === 0) this.#localQueues.delete(spec.name);
    }
  }

  async takeOver(spec: RequestSpec, token: bigint): Promise<Grant | null> {
    const parts = this.#open();
    checkTtl(spec.ttlMs, this.#settings);
    parts.group.enter();
    const taking = takeOver(parts, spec, token, this.#closing.signal);
    this.#waiting.add(taking);
    try {
      const grant = await taking;
      if (grant === null || this.#closed === undefined) return grant;
      void grant.release();
      throw new ClosedError();
    } finally {
      this.#waiting.delete(taking);
      parts.group.leave();
    }
  }

  async inspect(name: string): Promise<Queue> {
    const [queue = []] = await this.inspectMany([name]);
    return queue;
  }

  inspectMany(lockNames: readonly string[]): Promise<readonly Queue[]> {
    return inspectMany(this.#open().group, lockNames);
  }

  /** @internal */
  async intactMs(): Promise<number | undefined> {
    return this.#settings.durableNodes ? Infinity : undefined;
  }

  names(prefix = ""): AsyncIterable<string> {
    return names(this.#open().group, prefix);
  }

  evict(name: string, token: bigint): Promise<boolean> {
    return evict(this.#open().group, name, token);
  }

  withdraw(reason: ClosedError, { includesInner }: WithdrawOptions = {}): void {
    this.#withdrawing.abort(reason);
    for (const withdrawn of this.#onWithdraw) withdrawn(reason);
    if (!includesInner) return;
    this.#closing.abort(reason);
    this.#opened?.group.stopWatching();
  }

  /** @internal */
  async flush(): Promise<void> {
    await Promise.allSettled(this.#waiting);
    await this.#releases.idle();
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    const reason = new ClosedError();
    this.withdraw(reason, { includesInner: true });
    // Aborted requests settle asynchronously, and only then begin to release their votes.
    await withTimeout(this.clock, CLOSE_TIMEOUT_MS, Promise.allSettled(this.#waiting), () => reason).catch(() => {});
    await this.#releases.finish(CLOSE_TIMEOUT_MS);
    await this.#disconnect();
  }

  async #disconnect(): Promise<void> {
    const opened = this.#opened;
    this.#opened = undefined;
    this.#alarms.clear();
    opened?.wakeups.close();
    await opened?.group.close();
  }

  #open(): AcquisitionParts {
    if (this.#closed !== undefined) throw new ClosedError();
    if (this.#opened === undefined) throw new Error("the engine is not open");
    return this.#opened;
  }
}
