/** Admits servers as voters by applying the steps of admission-rule.ts, and reports any obstacle. */
import type { Alarm, Alarms } from "../../../runtime/alarms.ts";
import { type Clock, sleep } from "../../../runtime/clock.ts";
import { warn } from "../../../runtime/warning.ts";
import { newRequestId } from "../../../core/contract/name.ts";
import { nextStep, type Step } from "./admission-rule.ts";
import { aliasesOf, aliasesToStore } from "../membership/aliases.ts";
import { tryCopyMarkers } from "./marker-copy.ts";
import { migrate, needsMigration } from "../migration.ts";
import { hashOf, listOf, textOf, voteKey } from "../membership/members.ts";
import type { RedlockNode } from "../node.ts";
import { isVoter, newestList } from "../membership/node-view.ts";
import {
  ADMIT,
  DELETE_NAMES,
  globOf,
  HIGHEST_COUNTER,
  IDENTIFY,
  LOCK_PREFIX,
  NODE_KEY,
  START_WAIT,
  STORE_ALIASES,
  voteWaitKeys,
} from "../scripts.ts";
import { quarantineMs, type Settings } from "../options.ts";

/** How long the nodes remember that a wait was begun. */
const MARK_MS = 24 * 3_600_000;
/** The delay after a pass in which a node disconnected or another client acted first. */
const RETRY_MS = 500;
/** How often the nodes are read again while another client copies the markers. */
const COPY_POLL_MS = 100;
/** How long `connect` waits for that client if there is no quorum. */
const CONNECT_WAIT_MS = 2_000;
/** The limit on consecutive steps without a pause. */
const MAX_STEPS = 20;
const MAX_READS = 10;
/** How often the client checks whether the address of a former or foreign server has moved. */
const RECONNECT_INTERVAL_MS = 5_000;

export interface AdmissionParts {
  readonly nodes: readonly RedlockNode[];
  readonly settings: Settings;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly isActive: () => boolean;
  readonly isInStep: (node: RedlockNode) => boolean;
  /** Servers got or lost their votes. */
  readonly votesChanged: (hasNewVoter: boolean) => void;
}

export class Admission {
  readonly #parts: AdmissionParts;
  /** When this client saw each quarantine begin, on the monotonic clock. */
  readonly #sinceMs = new Map<string, number>();
  readonly #warned = new Set<string>();
  /** When each suspect connection was last replaced, since all nodes last had a vote. */
  readonly #reconnectedAtMs = new Map<RedlockNode, number>();
  #alarm: Alarm | undefined;
  #pass: Promise<void> | undefined;
  #again = false;
  #stuck: string | undefined;
  #readyAtMs: number | undefined;
  #connecting = true;
  #sawVotes = false;
  #isAnotherClientStarting = false;
  #closed = false;

  constructor(parts: AdmissionParts) {
    this.#parts = parts;
  }

  /** Why connected servers may not vote, if waiting will not change that. */
  get stuck(): string | undefined {
    return this.#stuck;
  }

  /** When the next server is expected to get its vote. Monotonic. */
  get readyAtMs(): number | undefined {
    return this.#readyAtMs;
  }

  /** The first check, which is the only one that `bootstrap` applies to. Never rejects. */
  async connect(): Promise<void> {
    await this.check();
    this.#connecting = false;
    // Programs that start together would otherwise find no quorum, although one of them is about to restore it.
    const untilMs = this.#now() + CONNECT_WAIT_MS;
    while (this.#isAnotherClientStarting && !this.#closed && this.#now() < untilMs) {
      await sleep(this.#parts.clock, COPY_POLL_MS);
      await this.check();
    }
  }

  /** Checks the current state of all servers and applies the steps that need no wait. Never rejects. */
  check(): Promise<void> {
    if (this.#closed) return Promise.resolve();
    this.#assignVotes();
    if (!this.#parts.settings.restartGuard && !this.#parts.nodes.some(needsMigration)) return Promise.resolve();
    this.#again = this.#pass !== undefined;
    this.#pass ??= this.#passes().finally(() => (this.#pass = undefined));
    return this.#pass;
  }

  close(): void {
    this.#closed = true;
    this.#alarm?.cancel();
  }

  /** Runs one pass at a time, and another if a check was requested meanwhile. */
  async #passes(): Promise<void> {
    do {
      this.#again = false;
      this.#alarm?.cancel();
      this.#alarm = undefined;
      await this.#takeSteps();
      await this.#storeAliases();
    } while (this.#again && !this.#closed);
  }

  async #takeSteps(): Promise<void> {
    try {
      for (let steps = 0; steps < MAX_STEPS; steps++) {
        const step = await this.#nextStep();
        if (this.#closed) return;
        this.#stuck = step.kind === "stuck" ? step.why : undefined;
        this.#readyAtMs = undefined;
        this.#isAnotherClientStarting = false;
        if (!(await this.#take(step))) return;
      }
    } catch {
      // A server has disconnected.
    }
    if (this.#parts.isActive()) this.#checkAt(this.#now() + RETRY_MS);
  }

  /** Repeats while another client writes first. Overwriting its aliases would lock it out after the next restart. */
  async #storeAliases(): Promise<void> {
    const { nodes } = this.#parts;
    for (let round = 0; round < MAX_STEPS && !this.#closed; round++) {
      const views = nodes.map(({ view }) => view);
      const newest = newestList(views);
      if (newest === undefined) return;
      const aliases = aliasesOf(views, newest);
      const store = async (node: RedlockNode): Promise<boolean> => {
        const json = aliasesToStore(node.view, aliases);
        if (json === undefined) return false;
        await node.eval(STORE_ALIASES, [NODE_KEY], [node.view.record.aliases, json]);
        await node.refresh();
        this.#assignVotes();
        return true;
      };
      const sent = await Promise.all(
        nodes.filter((node) => node.hasVote).map((node) => store(node).catch(() => false)),
      );
      if (!sent.includes(true)) return;
    }
  }

  async #nextStep(): Promise<Step> {
    const { nodes, settings, clock } = this.#parts;
    if (nodes.every((node) => !node.connected || node.hasVote)) return { kind: "none" };
    for (let reads = 0; reads === 0 || nodes.some((node) => node.isOutdated); reads++) {
      if (reads === MAX_READS) throw new Error("the nodes do not stop changing");
      await this.#refresh();
    }
    while (nodes.some(needsMigration)) {
      await Promise.all(nodes.filter(needsMigration).map((node) => migrate(node, settings, clock)));
      await this.#refresh();
    }
    if (!settings.restartGuard) return { kind: "none" };
    const reconnected = this.#reconnected();
    const situation = { settings, isConnecting: this.#connecting, reconnected, sawVotes: this.#sawVotes };
    return nextStep(
      nodes.map(({ view }) => view),
      situation,
    );
  }

  /** Waits for all servers, but each may vote as soon as it has responded. */
  async #refresh(): Promise<void> {
    const refresh = async (node: RedlockNode): Promise<void> => {
      try {
        await node.refresh();
        this.#assignVotes();
      } catch (error) {
        // The cached state of a connected server that does not respond may be stale.
        if (node.connected) throw error;
      }
    };
    await Promise.all(this.#parts.nodes.map(refresh));
  }

  /** Updates the vote key of each node. */
  #assignVotes(): void {
    const { nodes, settings } = this.#parts;
    const views = nodes.map(({ view }) => view);
    const newest = newestList(views);
    const members = newest?.members.length === settings.nodes ? textOf(newest) : "";
    const changed: RedlockNode[] = [];
    for (const node of nodes) {
      const { view } = node;
      const may = !node.isOutdated && members !== "" && isVoter(view, newest) && view.record.members === members;
      const key = may ? voteKey(view.run, settings.maxTtlMs, members) : undefined;
      const unguarded = view.connected && !needsMigration(node) ? "" : undefined;
      // A server confirms a repeated vote, so it would count once for each address that leads to it.
      const isDuplicate = views.slice(0, node.index).some(({ connected, run }) => connected && run === view.run);
      if (node.setVoteKey(isDuplicate ? undefined : settings.restartGuard ? key : unguarded)) changed.push(node);
    }
    if (nodes.every((node) => node.hasVote)) this.#reconnectedAtMs.clear();
    if (nodes.filter((node) => node.hasVote).length >= settings.quorum) this.#sawVotes = true;
    if (changed.length > 0) this.#parts.votesChanged(changed.some((node) => node.hasVote));
  }

  /** Returns whether the step changed anything, so that another may follow. */
  async #take(step: Step): Promise<boolean> {
    switch (step.kind) {
      case "none":
      case "stuck":
        return false;
      case "identify":
        await Promise.all(this.#nodes(step.nodes).map((node) => this.#identify(node)));
        return true;
      case "keep-vote":
        await Promise.all(this.#nodes(step.nodes).map((node) => this.#admit(node, node.view.record.members)));
        return true;
      case "write-list":
        await Promise.all(this.#nodes(step.nodes).map((node) => this.#admit(node, step.members)));
        return true;
      case "reconnect":
        for (const node of this.#nodes(step.nodes)) {
          this.#reconnectedAtMs.set(node, this.#now());
          node.connection.reopen(new Error("another server may have replaced this node"));
        }
        return false;
      case "admit":
        return await this.#admitAfterWait(this.#nodes(step.nodes), this.#nodes(step.sources));
      case "start":
        return await this.#start(step.members, step.waitMs);
      default:
        return step satisfies never;
    }
  }

  /**
   * The connections of a working majority are replaced once. The others are replaced periodically, because DNS may lag.
   */
  #reconnected(): number[] {
    const { nodes, settings } = this.#parts;
    const hasQuorum = nodes.filter((node) => node.hasVote).length >= settings.quorum;
    return [...this.#reconnectedAtMs]
      .filter(([node, atMs]) => (hasQuorum && node.hasVote) || this.#now() - atMs < RECONNECT_INTERVAL_MS)
      .map(([node]) => node.index);
  }

  /**
   * A server that restarted with data may lack the latest counters, so its names are deleted and restart from the
   * floor.
   */
  async #identify(node: RedlockNode): Promise<void> {
    const pattern = `${globOf(node.source.keyPrefix + LOCK_PREFIX)}*`;
    let cursor = "0";
    do [cursor] = (await node.eval(DELETE_NAMES, [NODE_KEY], [node.view.run, cursor, pattern, "1000"])) as [string];
    while (cursor !== "0");
    const id = newRequestId(this.#parts.clock).slice(0, 12);
    const { run, record } = node.view;
    await node.eval(IDENTIFY, [NODE_KEY], [run, id, this.#sawVotes ? "1" : "0", record.replacedRun]);
  }

  async #admitAfterWait(waiting: readonly RedlockNode[], sources: readonly RedlockNode[]): Promise<boolean> {
    const { quorum } = this.#parts.settings;
    let done = false;
    for (const node of waiting) {
      const { id } = node.view.record;
      const leftMs = await this.#leftMs(id, sources, quorum);
      if (leftMs > 0) {
        this.#warn(id, `${node.address} is new or has restarted; it may vote in ${seconds(leftMs)}`);
        this.#checkAt(this.#now() + leftMs);
        continue;
      }
      if (!(await tryCopyMarkers(id, sources, [node]))) {
        this.#checkAt(this.#now() + COPY_POLL_MS);
        continue;
      }
      // By now, every grant that relied on the lost votes is recorded on the other nodes.
      const floor = await this.#highestCounter(sources, quorum);
      await this.#admit(node, sources[0]?.view.record.members ?? "", floor);
      this.#sinceMs.delete(id);
      done = true;
    }
    return done;
  }

  async #start(members: string, waitMs: number): Promise<boolean> {
    const { nodes } = this.#parts;
    // A reconnection updates a node's view, but the decision to start rests on these.
    const seen = nodes.map((node) => ({ node, view: node.view }));
    seen.sort((left, right) => (left.view.record.id < right.view.record.id ? -1 : 1));
    // A quarantine counts for one list only: under another, the same servers may have voted since.
    const subject = hashOf(members);
    const leftMs = waitMs === 0 ? 0 : await this.#leftMs(subject, nodes, nodes.length);
    if (leftMs > 0) {
      const why = `these ${nodes.length} nodes are new, or most of them have restarted; they may vote in ${seconds(leftMs)}`;
      const advice = ". For a new deployment, connect once with bootstrap: true to skip the wait";
      this.#warn(subject, why + (this.#sawVotes ? "" : advice));
      this.#checkAt(this.#now() + leftMs);
      return false;
    }
    const targets = seen.map(({ node }) => node);
    if (waitMs > 0 && !(await tryCopyMarkers(subject, nodes, targets))) {
      this.#isAnotherClientStarting = true;
      this.#checkAt(this.#now() + COPY_POLL_MS);
      return false;
    }
    const floor = await this.#highestCounter(nodes, nodes.length);
    // Clients with different lists meet at their first common server, and only one continues. Concurrent writes could
    // give each of them a majority.
    for (const { node, view } of seen) {
      if (await this.#admit(node, members, floor, view)) continue;
      await node.refresh();
      if (node.view.record.members !== members) break;
    }
    return true;
  }

  /**
   * The remaining quarantine, by the local clock or, for short-lived programs, by the start stored on the nodes.
   * `needed` of the `keepers` must report that it has ended.
   */
  async #leftMs(subject: string, keepers: readonly RedlockNode[], needed: number): Promise<number> {
    const waitMs = quarantineMs(this.#parts.settings);
    const sinceMs = this.#sinceMs.get(subject) ?? this.#now();
    this.#sinceMs.set(subject, sinceMs);
    const ownMs = sinceMs + waitMs - this.#now();
    if (ownMs <= 0) return 0;
    const args = [String(waitMs), String(MARK_MS)];
    const written = await Promise.all(
      keepers.map((node) =>
        node.eval(START_WAIT, voteWaitKeys(subject), args).then(
          (reply) => Number(reply[3]),
          () => Infinity,
        ),
      ),
    );
    const writtenMs = written.sort((left, right) => left - right)[needed - 1] ?? Infinity;
    return Math.min(ownMs, writtenMs);
  }

  /** An upper bound of every counter on `needed` servers. Rejects when fewer respond. */
  async #highestCounter(sources: readonly RedlockNode[], needed: number): Promise<number> {
    const bounds: { node: RedlockNode; high: number; clock: number }[] = [];
    const read = async (node: RedlockNode): Promise<void> => {
      const [, seconds, micros, id, high] = await node.eval(HIGHEST_COUNTER, [NODE_KEY], []);
      const clock = (Number(seconds) + 1) * 1_000_000 + Number(micros);
      if (id === node.view.record.id) bounds.push({ node, high: Number(high), clock });
    };
    await Promise.allSettled(sources.map(read));
    if (bounds.length < needed) throw new Error("a node has disconnected or lost its data");
    // Proposals follow the median clock, so a clock that is out of step bounds nothing and would only inflate the
    // tokens.
    const inStep = bounds.filter(({ node }) => this.#parts.isInStep(node));
    const clocks = (inStep.length > 0 ? inStep : bounds).map(({ clock }) => clock);
    return Math.max(...bounds.map(({ high }) => high), ...clocks);
  }

  /** Stores the list and, for a member, the vote key. Returns false if the node has changed since it was read. */
  async #admit(node: RedlockNode, members: string, floor = 0, { run, record } = node.view): Promise<boolean> {
    const { maxTtlMs } = this.#parts.settings;
    const isMember = listOf(members)?.members.some(({ id }) => id === record.id) ?? false;
    const key = isMember ? voteKey(run, maxTtlMs, members) : "";
    const args = [record.id, record.members, run, String(maxTtlMs), members, key, String(floor)];
    const [done] = await node.eval(ADMIT, [NODE_KEY], args);
    return Number(done) === 1;
  }

  #nodes(indices: readonly number[]): RedlockNode[] {
    return this.#parts.nodes.filter(({ index }) => indices.includes(index));
  }

  #checkAt(atMs: number): void {
    if (this.#closed) return;
    if (this.#readyAtMs === undefined || atMs < this.#readyAtMs) this.#readyAtMs = atMs;
    this.#alarm?.cancel();
    this.#alarm = this.#parts.alarms.set(this.#readyAtMs, () => void this.check());
  }

  #warn(subject: string, text: string): void {
    if (this.#warned.has(subject) || this.#warned.size >= 1_000) return;
    this.#warned.add(subject);
    warn("HOLDFAST_REDLOCK_NODE", `redlock: ${text}`);
  }

  #now(): number {
    return this.#parts.clock.monotonicMs();
  }
}

function seconds(ms: number): string {
  return `${Math.ceil(ms / 1_000)} s`;
}
