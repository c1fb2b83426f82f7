/**
 * A simulated ZooKeeper ensemble: its members, its leader and its sessions. All members share one tree, so a follower is never
 * behind.
 */
import { PASSWORD_BYTES } from "../../../src/clients/zookeeper/protocol.ts";
import { SimulatedProcess, type World } from "../../../engine-kit/simulation/world.ts";
import { type Change, Tree } from "./tree.ts";

/** What the ensemble needs from a client's connection. */
interface Connection {
  readonly member: Member;
  notifyOf(change: Change): void;
  end(): void;
}

export interface ServerSession {
  readonly id: bigint;
  readonly password: Buffer;
  timeoutMs: number;
  heardAtMs: number;
  connection: Connection | undefined;
}

export interface Member {
  readonly ensemble: SimulatedZooKeeper;
  readonly process: SimulatedProcess;
  /** Until then, in the world's time, it closes new connections: it is stopped or has no leader. */
  closedUntilMs: number;
  maxSessionMs: number;
  /** Its latest freeze, in the world's time. */
  frozen: { readonly fromMs: number; readonly toMs: number };
}

export interface EnsembleOptions {
  readonly members?: number;
  readonly tickMs?: number;
}

export const SYNC_LIMIT_TICKS = 5;
const ELECTION_MS = 200;
const MIN_SESSION_MS = 1_000;

export class SimulatedZooKeeper {
  /** The clock by which sessions expire. It is paused while the leader is frozen. */
  readonly process: SimulatedProcess;
  readonly members: readonly Member[];
  readonly connections: Set<Connection> = new Set();
  readonly tree: Tree;
  readonly tickMs: number;
  leader: Member;
  /** Called after every change of a node. */
  onChange: () => void = () => {};
  readonly #sessions = new Map<bigint, ServerSession>();

  constructor(world: World, drift: number, { members = 1, tickMs = 50 }: EnsembleOptions = {}) {
    this.process = new SimulatedProcess(world, "ensemble", drift);
    this.tickMs = tickMs;
    const member = (index: number): Member => ({
      ensemble: this,
      process: new SimulatedProcess(world, `member-${index}`, drift),
      closedUntilMs: 0,
      maxSessionMs: Infinity,
      frozen: { fromMs: 0, toMs: 0 },
    });
    this.leader = member(0);
    this.members = [this.leader, ...Array.from({ length: members - 1 }, (_, index) => member(index + 1))];
    this.tree = new Tree((change) => {
      for (const connection of this.connections) connection.notifyOf(change);
      this.onChange();
    });
    this.#tick();
  }

  /**
   * Followers serve nothing while the leader is frozen. They elect another one when the sync limit has passed since its last
   * heartbeat. A member that was frozen for that long closes its connections when it resumes.
   */
  freeze(member: Member, ms: number): void {
    const { world } = this.process;
    const syncMs = this.members.length === 1 ? Infinity : (SYNC_LIMIT_TICKS - world.random() / 2) * this.tickMs;
    // A member that is already frozen sends no new heartbeat, so the sync limit keeps running.
    const fromMs = world.nowMs < member.frozen.toMs ? member.frozen.fromMs : world.nowMs;
    member.frozen = { fromMs, toMs: Math.max(member.frozen.toMs, world.nowMs + ms) };
    const limitMs = Math.max(0, fromMs + syncMs - world.nowMs);
    if (ms > limitMs) world.after(ms, () => this.#disconnect(member, ELECTION_MS));
    if (ms > limitMs && member === this.leader) {
      world.after(limitMs, () => {
        if (member === this.leader) this.#elect(member);
      });
    }
    member.process.pause(ms);
    if (member !== this.leader) return;
    for (const { process } of [this, ...this.members]) process.pause(Math.min(ms, limitMs));
  }

  /** The data and the sessions survive. */
  restart(member: Member, downMs: number): void {
    this.#disconnect(member, downMs);
    if (this.members.length === 1) this.#renewSessions(downMs);
    else if (member === this.leader) this.#elect(member);
  }

  /** Opens a session (id 0) or resumes one, negotiating its timeout in both cases. Returns undefined if it has expired. */
  attach(id: bigint, password: Buffer, timeoutMs: number, connection: Connection): ServerSession | undefined {
    const session = id === 0n ? this.#newSession() : this.#sessions.get(id);
    if (session === undefined || (id !== 0n && !session.password.equals(password))) return undefined;
    session.connection?.end();
    session.connection = connection;
    session.timeoutMs = Math.min(Math.max(timeoutMs, MIN_SESSION_MS), connection.member.maxSessionMs);
    session.heardAtMs = this.process.monotonicMs();
    return session;
  }

  endSession(session: ServerSession): void {
    this.#sessions.delete(session.id);
    this.tree.deleteEphemerals(session.id);
  }

  #newSession(): ServerSession {
    const id = Buffer.from(this.process.randomBytes(8)).readBigUInt64BE() >> 1n;
    const password = Buffer.from(this.process.randomBytes(PASSWORD_BYTES));
    const session = { id, password, timeoutMs: 0, heardAtMs: 0, connection: undefined };
    this.#sessions.set(id, session);
    return session;
  }

  #elect(former: Member): void {
    const { nowMs } = this.process.world;
    const others = this.members.filter((member) => member !== former);
    for (const member of others) this.#disconnect(member, ELECTION_MS);
    const availableAtMs = ({ process, closedUntilMs }: Member): number =>
      Math.max(process.pausedUntilMs, closedUntilMs, nowMs);
    this.leader = others.toSorted((left, right) => availableAtMs(left) - availableAtMs(right))[0] ?? former;
    this.#renewSessions(ELECTION_MS);
  }

  /** A new leader gives every session its full timeout. */
  #renewSessions(afterMs: number): void {
    for (const session of this.#sessions.values()) session.heardAtMs = this.process.monotonicMs() + afterMs;
  }

  #disconnect(member: Member, ms: number): void {
    member.closedUntilMs = Math.max(member.closedUntilMs, this.process.world.nowMs + ms);
    for (const connection of this.connections) if (connection.member === member) connection.end();
  }

  #tick(): void {
    const { process } = this;
    if (!process.paused) {
      for (const session of this.#sessions.values()) {
        if (process.monotonicMs() - session.heardAtMs <= session.timeoutMs) continue;
        session.connection?.end();
        this.endSession(session);
      }
      this.tree.deleteEmptyContainers();
    }
    process.world.after(this.tickMs, () => this.#tick(), true);
  }
}
