/** The nodes of a deployment as one client sees them: their connections, votes and clocks. */
import { PASSWORD_ADVICE } from "../../config/parameters.ts";
import { withPlaintextAdvice, withTlsAdvice } from "../../clients/redis/errors.ts";
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError, NOT_ANSWERED } from "../../runtime/errors.ts";
import { markTemporary, temporaryConditionOf, temporaryError } from "../../runtime/temporary-condition.ts";
import { Timeouts } from "../../runtime/timeouts.ts";
import { warn } from "../../runtime/warning.ts";
import { Admission } from "./admission/admission.ts";
import { ClockGuard } from "./clock-guard.ts";
import { duplicateServer, membershipProblem } from "./membership/membership-check.ts";
import { RedlockNode, type Server } from "./node.ts";
import { quarantineMs, type Settings } from "./options.ts";
import { RECONNECT_MS, type ReconnectAllowance } from "./reconnect-allowance.ts";

/** While the engine is in use: how often clocks are read and nodes without a vote are checked. */
const WATCH_MS = 1_000;
/** Once a majority is connected, how long `connect` waits for the others. */
const STRAGGLER_MS = 200;

export interface Outage {
  readonly message: string;
  /** Whether the outage ends automatically when a quarantine does. */
  readonly passes: boolean;
}

export class NodeGroup {
  readonly nodes: readonly RedlockNode[];
  readonly settings: Settings;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly #guard: ClockGuard;
  readonly timeouts: Timeouts;
  readonly #admission: Admission;
  readonly #onChange = new Set<() => void>();
  readonly #onQuorum = new Set<() => void>();
  readonly #warned = new Set<string>();
  #watch: Alarm | undefined;
  #users = 0;
  #closed = false;

  /** `voterAdded` is called when a node has reconnected or was admitted. It may lack locks and announcements. */
  constructor(servers: readonly Server[], settings: Settings, clock: Clock, alarms: Alarms, voterAdded: () => void) {
    this.settings = settings;
    this.clock = clock;
    this.alarms = alarms;
    this.#guard = new ClockGuard({ maxSkewMs: settings.maxClockSkewMs, quarantineMs: quarantineMs(settings) });
    this.timeouts = new Timeouts(clock);
    const isActive = (): boolean => this.isActive;
    const parts = {
      settings,
      clock,
      isActive,
      guard: this.#guard,
      inFlight: this.timeouts,
      changed: () => this.#nodeChanged(),
    };
    this.nodes = servers.map((server, index) => new RedlockNode(index, server, parts));
    const votesChanged = (hasNewVoter: boolean): void => {
      this.#notifyChange();
      if (hasNewVoter) voterAdded();
    };
    const isInStep = (node: RedlockNode): boolean => this.isInStep(node);
    this.#admission = new Admission({ ...parts, nodes: this.nodes, alarms, votesChanged, isInStep });
  }

  /**
   * Connects to all servers; a majority is enough. Rejects with `ConfigError` when servers are set up wrongly, are no
   * nodes of one deployment, or do not let a majority of the connections in, and with `EngineUnavailableError` when too
   * few can be reached.
   */
  async connect(): Promise<void> {
    this.enter();
    try {
      await this.#connectNodes();
      await this.#admission.connect();
      const error = this.#serverError();
      if (error !== undefined) throw error;
      const membership = this.#membershipProblem();
      if (membership?.tolerable === false) throw new ConfigError(membership.message);
      this.#warnOfServers();
      this.#warnOfClocks();
    } finally {
      this.leave();
    }
  }

  /**
   * False while no operation is in progress and no lock is held. The group then sends nothing and does not reconnect.
   */
  get isActive(): boolean {
    return this.#users > 0;
  }

  /** Begins an operation or a hold. `leave` must follow. */
  enter(): void {
    if (this.#users++ === 0) for (const node of this.nodes) node.connection.wake();
    if (this.#watch !== undefined) return;
    this.#admitNodes();
    this.#watch = this.alarms.set(this.clock.monotonicMs() + WATCH_MS, () => this.#watchNodes());
  }

  leave(): void {
    this.#users--;
  }

  /** Waits briefly for nodes that are reconnecting. A bare majority would work, but it sees and tolerates less. */
  async reconnected(): Promise<void> {
    const untilMs = this.clock.monotonicMs() + STRAGGLER_MS;
    while (
      !this.#closed &&
      this.clock.monotonicMs() < untilMs &&
      this.nodes.some((node) => node.connection.isConnecting)
    ) {
      await this.change(10);
    }
  }

  /** Whether a failure may be due to stale connections that are still being replaced. */
  mayRecover(allowance: ReconnectAllowance): boolean {
    if (this.#closed || allowance.isUsedUp) return false;
    return this.nodes.filter((node) => !node.connection.isDown).length >= this.settings.quorum;
  }

  /** Whether a node shows that locks have been granted, or may have been. */
  get hasHistory(): boolean {
    return this.nodes.some(({ view: { record } }) => record.locksMayExist || record.formerId + record.members !== "");
  }

  /** A majority is reachable, but it is new or has restarted and may not vote yet. */
  get isStarting(): boolean {
    if (this.hasQuorum() || this.nodes.filter((node) => node.connected).length < this.settings.quorum) return false;
    return this.#admission.stuck !== undefined || this.#admission.readyAtMs !== undefined;
  }

  /** Whether the vote of `node` counts, by its clock. */
  isInStep(node: RedlockNode): boolean {
    return !this.settings.clockGuard || this.#guard.inStep(node.index, this.clock.monotonicMs());
  }

  /** Converts our monotonic time to the nodes' time, on which clients agree even if their own clocks differ. */
  nodeTimeMs(monotonicMs: number): number {
    return Math.max(0, monotonicMs + this.#guard.offsetMs);
  }

  /** The remaining clock quarantine of `node`, or 0 if its vote counts. */
  outOfStepMs(node: RedlockNode): number {
    return this.settings.clockGuard ? this.#guard.quarantineLeftMs(node.index, this.clock.monotonicMs()) : 0;
  }

  /** So many clocks are wrong that no majority can vote in the near future. */
  get lacksClockQuorum(): boolean {
    const { nodes, quorum } = this.settings;
    return this.nodes.filter((node) => this.outOfStepMs(node) > RECONNECT_MS).length > nodes - quorum;
  }

  hasQuorum(): boolean {
    return this.nodes.filter((node) => node.hasVote).length >= this.settings.quorum;
  }

  /** Resolves when a node connects, disconnects or is admitted, or after `ms`. */
  change(ms: number): Promise<void> {
    return this.#waitIn(this.#onChange, ms);
  }

  /**
   * Like `change`, but ignores changes that leave no quorum. Each would cost every waiting request a futile attempt.
   */
  changeWithQuorum(ms: number): Promise<void> {
    return this.#waitIn(this.#onQuorum, ms);
  }

  #waitIn(listeners: Set<() => void>, ms: number): Promise<void> {
    if (this.#closed) return Promise.resolve();
    return new Promise((resolve) => {
      const changed = (): void => {
        alarm.cancel();
        listeners.delete(changed);
        resolve();
      };
      const alarm = this.alarms.set(this.clock.monotonicMs() + ms, changed);
      listeners.add(changed);
    });
  }

  /**
   * The error if the servers are misconfigured, do not belong together, or reject this client. It may be a temporary
   * condition.
   */
  async configError(): Promise<ConfigError | undefined> {
    // The failure of an earlier connection may have been fixed since.
    if (this.#serverError() !== undefined) {
      const failed = this.nodes.filter(({ connection }) => connection.refusal ?? connection.problem);
      await Promise.allSettled(failed.map(({ connection }) => connection.open()));
    }
    const error = this.#serverError();
    if (error !== undefined) return error;
    // These addresses passed the checks of `connect`, so the servers have changed, and may change back.
    const membership = this.#membershipProblem();
    const isFatal = membership?.tolerable === false && membership.preventsQuorum;
    return isFatal ? temporaryError("membership", membership.message) : undefined;
  }

  #serverError(): ConfigError | undefined {
    const problem = this.nodes.find(({ connection }) => connection.problem && !connection.refusal)?.connection.problem;
    if (problem !== undefined) return problem;
    const tolerated = this.settings.nodes - this.settings.quorum;
    const refusing = this.nodes.filter(({ connection }) => connection.refusal !== undefined);
    if (refusing.length <= tolerated) return undefined;
    const reasons = refusing.map(({ address, connection }) => `${address}: ${connection.refusal?.message}`).join("; ");
    const error = new ConfigError(
      `too many nodes reject this client (${reasons}). Check the credentials (${PASSWORD_ADVICE}) and the requirements in docs/engines/redlock.md.`,
    );
    const conditions = refusing.flatMap(({ connection }) => temporaryConditionOf(connection.refusal) ?? []);
    return markTemporary(error, refusing.length - conditions.length <= tolerated ? conditions[0] : undefined);
  }

  /** Explains the missing quorum. `why` contains the nodes' errors from the failed attempt. */
  outage(why: string): Outage {
    const { quorum, nodes } = this.settings;
    const here = this.nodes.filter((node) => node.connected);
    const voting = here.filter((node) => node.hasVote);
    const now = this.clock.monotonicMs();
    if (voting.length < quorum && here.length >= quorum) {
      const { stuck, readyAtMs = now } = this.#admission;
      // A campaign retries without reporting this error, and only an operator can resolve it.
      if (stuck !== undefined) this.#warn(stuck);
      const obstacles = [...new Set([stuck, this.#membershipProblem()?.message])].filter((each) => each !== undefined);
      if (obstacles.length > 0) return { message: obstacles.join(". "), passes: false };
      // A node that may vote also refuses a client whose list of members is old. Only its record shows the cause.
      const unread = here.filter((node) => node.isOutdated);
      if (voting.length + unread.length >= quorum) return { message: NOT_ANSWERED, passes: true };
      const leftSeconds = Math.ceil(Math.max(0, readyAtMs - now) / 1_000);
      const what = `${voting.length} of ${nodes} nodes may vote and ${quorum} are required`;
      const why = "the others have just started and may have lost locks that are still held";
      return { message: `${what}; ${why}. They may vote in ${leftSeconds} s`, passes: true };
    }
    this.#warnOfClocks();
    const clocks = here.filter((node) => !this.isInStep(node)).map((node) => this.#describeClock(node));
    const details = [why, ...clocks].filter((each) => each !== "").join("; ");
    return { message: `no quorum: ${quorum} of ${nodes} nodes are required (${details})`, passes: false };
  }

  /** Stops background work. Commands can still be sent. */
  stopWatching(): void {
    this.#closed = true;
    this.#admission.close();
    this.#watch?.cancel();
    this.#notifyChange();
  }

  async close(): Promise<void> {
    this.stopWatching();
    await Promise.all(this.nodes.map((node) => node.close()));
    this.timeouts.clear();
  }

  async #connectNodes(): Promise<void> {
    const { quorum, nodes } = this.settings;
    const failures: string[] = [];
    let connected = 0;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const open = async (node: RedlockNode): Promise<void> => {
      try {
        await node.connection.open();
        // A deployment starts only with all of its nodes, and `bootstrap` applies only now.
        const waitMs = this.settings.bootstrap && node.view.record.key === "" ? RECONNECT_MS : STRAGGLER_MS;
        if (++connected === quorum) this.clock.after(waitMs, resolve);
      } catch (error) {
        // A member that is read-only for the moment is tolerated like one that is down. Any other replica is a mistake.
        const { run, record } = node.view;
        const isTolerated = temporaryConditionOf(error) !== undefined && record.run === run;
        if (error instanceof ConfigError && !isTolerated) reject(error);
        const failure = new Error(`${node.address}: ${node.connection.lastError}`);
        failures.push(withPlaintextAdvice(failure, node.source.tlsAddresses).message);
      }
    };
    await Promise.race([promise, Promise.all(this.nodes.map(open))]);
    const error = this.#serverError();
    if (error !== undefined) throw error;
    const duplicate = duplicateServer(this.nodes.map(({ view }) => view));
    if (duplicate !== undefined) throw new ConfigError(duplicate);
    if (connected >= quorum) return;
    throw new EngineUnavailableError(
      `${connected} of ${nodes} nodes are reachable; ${quorum} are required (${withTlsAdvice(failures.join("; "))})`,
    );
  }

  #membershipProblem(): ReturnType<typeof membershipProblem> {
    const views = this.nodes.map(({ view }) => view);
    return membershipProblem(views, this.settings);
  }

  #nodeChanged(): void {
    if (this.#closed) return;
    void this.#admission.check().then(() => this.#warnOfServers());
    this.#notifyChange();
  }

  #notifyChange(): void {
    for (const changed of this.#onChange) changed();
    if (this.#closed || this.hasQuorum()) for (const changed of this.#onQuorum) changed();
  }

  /** Warns immediately, because a majority hides one faulty server until a second one fails. */
  #warnOfServers(): void {
    if (this.#closed) return;
    for (const { connection, address } of this.nodes) {
      const error = connection.refusal ?? connection.problem;
      if (error !== undefined) this.#warn(`${address} rejects this client and cannot vote: ${error.message}`);
    }
    const membership = this.#membershipProblem();
    if (membership !== undefined) this.#warn(membership.message);
  }

  #warnOfClocks(): void {
    for (const node of this.nodes) {
      if (!node.connected || this.isInStep(node)) continue;
      const advice = `Synchronize the nodes' clocks to within maxClockSkewMs (${this.settings.maxClockSkewMs})`;
      this.#warn(`${this.#describeClock(node)}. ${advice}`, node.address);
    }
  }

  #describeClock(node: RedlockNode): string {
    const skewMs = Math.round(this.#guard.skewMs(node.index));
    const state = Math.abs(skewMs) > this.settings.maxClockSkewMs ? `is ${skewMs} ms off the median` : "has jumped";
    return `the clock of ${node.address} ${state}, so the node cannot vote for at least ${Math.ceil(this.outOfStepMs(node) / 1_000)} s`;
  }

  /** Once per `subject`. */
  #warn(text: string, subject = text): void {
    if (this.#warned.has(subject) || this.#warned.size >= 1_000) return;
    this.#warned.add(subject);
    warn("HOLDFAST_REDLOCK_NODE", `redlock: ${text}`);
  }

  #admitNodes(): void {
    if (this.nodes.some((node) => node.connected && !node.hasVote)) void this.#admission.check();
  }

  #watchNodes(): void {
    this.#watch = undefined;
    if (this.#closed || !this.isActive) return;
    const now = this.clock.monotonicMs();
    for (const node of this.nodes) {
      if (this.settings.clockGuard && now - node.connection.respondedAtMs >= WATCH_MS / 2)
        node.readClock().catch(() => {});
    }
    this.#admitNodes();
    this.#warnOfServers();
    this.#warnOfClocks();
    this.#watch = this.alarms.set(now + WATCH_MS, () => this.#watchNodes());
  }
}
