/**
 * The commands of one connection, sent one after the other. It connects when it has to and again after a loss; a command that fails leaves no
 * transaction behind for the next one. Short commands that wait together share a transaction, and so a flush of the server's log.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Clock, Timer } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Result } from "./client.ts";
import { isReadOnly } from "./failure.ts";
import type { Session } from "./session.ts";
import { type Packet, plainPacket, transaction } from "./statements.ts";
import { WakeupLocks } from "./wakeup-locks.ts";

const ROLLBACK = plainPacket("ROLLBACK");
/** A queue of this length refuses more: better a clear error than a growing heap. */
const LONGEST_QUEUE = 10_000;
/** At most so many commands share a transaction: its rows stay locked until it commits. */
const LARGEST_TRANSACTION = 16;

interface Command {
  /** Called when its turn comes, on a living session. */
  readonly build: (locks: WakeupLocks) => Packet;
  /** Set for a single statement that locks the row of this name and nothing else: it may share a transaction with others like it. */
  readonly name: Uint8Array | undefined;
  readonly comesFirst: boolean;
  readonly resolve: (results: readonly Result[]) => void;
  readonly reject: (error: unknown) => void;
  timer: Timer | undefined;
  late: boolean;
  settled: boolean;
}

export interface CommandQueueOptions {
  readonly clock: Clock;
  readonly open: () => Promise<Session>;
  /** How long the server may leave us without any answer while commands wait, ms. */
  readonly timeoutMs: number;
}

export class CommandQueue {
  readonly #options: CommandQueueOptions;
  readonly #waiting: Command[] = [];
  #running: readonly Command[] = [];
  #session: Session | undefined;
  #locks: WakeupLocks;
  /** When the server last answered, monotonic: behind many others a command may wait for long although all is well. */
  #heardAtMs = -Infinity;
  #closed = false;

  constructor(options: CommandQueueOptions) {
    this.#options = options;
    this.#locks = new WakeupLocks(options.clock);
  }

  /** Commands that run or wait. */
  get length(): number {
    return this.#waiting.length + this.#running.length;
  }

  get connected(): boolean {
    return this.#session !== undefined;
  }

  /** The wake-up locks of the session as it is now; another object after a loss, when all of them are gone. */
  get locks(): WakeupLocks {
    return this.#locks;
  }

  /** Goes on with a session that is open already. */
  use(session: Session): void {
    this.#session = session;
    session.onEnd(() => {
      if (this.#session !== session) return;
      this.#session = undefined;
      this.#locks = new WakeupLocks(this.#options.clock);
    });
  }

  /**
   * Sends a packet when its turn comes. Rejects with the driver's error, or with `EngineUnavailableError` when it is not
   * done in time; the connection is then given up, since what it is doing is unknown. `name`: see `Command`. `comesFirst`: before those that
   * do not; others wait for what a release frees.
   */
  run(build: (locks: WakeupLocks) => Packet, name?: Uint8Array, comesFirst = false): Promise<readonly Result[]> {
    if (this.#closed) return Promise.reject(closed());
    if (this.#waiting.length >= LONGEST_QUEUE) {
      return Promise.reject(new EngineUnavailableError("too many commands wait for the MySQL server"));
    }
    return new Promise((resolve, reject) => {
      const state = { timer: undefined, late: false, settled: false };
      const command: Command = { build, name, comesFirst, resolve, reject, ...state };
      this.#watch(command, this.#options.timeoutMs);
      const behind = comesFirst ? this.#waiting.findIndex((each) => !each.comesFirst) : -1;
      this.#waiting.splice(behind < 0 ? this.#waiting.length : behind, 0, command);
      if (this.#running.length === 0) void this.#runAll();
    });
  }

  close(): void {
    this.#closed = true;
    const session = this.#session;
    if (this.#running.length === 0) session?.end();
    else session?.destroy();
    for (const command of this.#waiting.splice(0)) this.#fail(command, closed());
  }

  async #runAll(): Promise<void> {
    while (this.#waiting.length > 0) {
      this.#running = this.#waiting.splice(0, this.#howManyTogether());
      if (this.#running.length === 1 || !(await this.#runTogether(this.#running))) {
        for (const command of this.#running) await this.#runOne(command);
      }
    }
    this.#running = [];
  }

  /** How many commands at the front may share a transaction; 1: the first runs alone. */
  #howManyTogether(): number {
    const alone = this.#waiting.slice(0, LARGEST_TRANSACTION).findIndex((command) => command.name === undefined);
    return alone < 0 ? Math.min(this.#waiting.length, LARGEST_TRANSACTION) : Math.max(alone, 1);
  }

  async #runOne(command: Command): Promise<void> {
    if (command.settled) return;
    try {
      const session = this.#session ?? (await this.#connect());
      if (command.late) return;
      this.#finish(command, await this.#send(session, command.build(this.#locks)));
    } catch (error) {
      await this.#rollBack();
      // The server was demoted: a new connection may lead to the one that takes writes now.
      if (isReadOnly(error)) this.#session?.destroy();
      this.#fail(command, error);
    }
  }

  /** One transaction for several names, in their order. False: it was undone, and each command has to run alone. */
  async #runTogether(commands: readonly Command[]): Promise<boolean> {
    try {
      const session = this.#session ?? (await this.#connect());
      const [joined, packets]: [Command[], Packet[]] = [[], []];
      for (const command of commands.filter((each) => !each.late).sort(byName)) {
        const packet = command.build(this.#locks);
        // One that takes wake-up locks as well runs alone: what follows an error would not be done, and these locks outlive it.
        if (packet.statements > 1) this.#finish(command, await this.#send(session, packet));
        else packets[joined.push(command) - 1] = packet;
      }
      const results = packets.length > 0 ? await this.#send(session, transaction(packets)) : [];
      for (const [index, command] of joined.entries()) this.#finish(command, results.slice(index + 1, index + 2));
      return true;
    } catch {
      await this.#rollBack();
      return false;
    }
  }

  async #send(session: Session, packet: Packet): Promise<readonly Result[]> {
    try {
      return await session.run(packet);
    } finally {
      if (!session.ended) this.#heardAtMs = this.#options.clock.monotonicMs();
    }
  }

  async #connect(): Promise<Session> {
    if (this.#closed) throw closed();
    const session = await this.#options.open();
    if (this.#closed) {
      session.destroy();
      throw closed();
    }
    if (this.#session === undefined) this.use(session);
    else session.end(); // another one was handed over meanwhile
    return this.#session ?? session;
  }

  /** An error in the middle of a packet leaves its transaction open: the next packet must not commit half of this one. */
  async #rollBack(): Promise<void> {
    const session = this.#session;
    if (session === undefined) return;
    const timer = this.#options.clock.after(this.#options.timeoutMs, () => session.destroy());
    try {
      await session.run(ROLLBACK);
    } catch {
      session.destroy();
    } finally {
      timer.cancel();
    }
  }

  #watch(command: Command, forMs: number): void {
    command.timer = this.#options.clock.after(forMs, () => void this.#timeOut(command));
  }

  async #timeOut(command: Command): Promise<void> {
    // After a busy event loop timers run first, while the reply may have come long ago: it is read before we judge.
    await nextTurn();
    if (command.settled) return;
    const leftMs = this.#heardAtMs + this.#options.timeoutMs - this.#options.clock.monotonicMs();
    if (leftMs > 0) {
      this.#watch(command, leftMs);
      return;
    }
    command.late = true;
    if (this.#running.includes(command)) this.#session?.destroy();
    else this.#waiting.splice(this.#waiting.indexOf(command), 1);
    this.#fail(
      command,
      new EngineUnavailableError(`the MySQL server did not answer within ${this.#options.timeoutMs} ms`),
    );
  }

  #finish(command: Command, results: readonly Result[]): void {
    command.timer?.cancel();
    command.settled = true;
    command.resolve(results);
  }

  #fail(command: Command, error: unknown): void {
    command.timer?.cancel();
    command.settled = true;
    command.reject(error);
  }
}

function closed(): EngineUnavailableError {
  return new EngineUnavailableError("the mysql engine is closed");
}

function byName(left: Command, right: Command): number {
  return left.name === undefined || right.name === undefined ? 0 : Buffer.compare(left.name, right.name);
}
