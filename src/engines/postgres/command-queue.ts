/**
 * One connection and the commands that wait for it. Commands run in the order in which they came; those that wait together and
 * may share a call go in one transaction, so that many names cost one flush to the disk.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { sleep, type Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { type Connection, connectsWithinMs } from "./connection.ts";
import { asHoldfastError, failureOf } from "./failure.ts";
import { arrayOf, type Statement } from "./statements.ts";

export interface Command {
  readonly statement: Statement;
  /** Commands for one lock name never overtake each other. */
  readonly lockName: string;
  readonly values: readonly (string | null)[];
}

/** What every answer of the server may carry, besides the answer itself. */
export interface Reply {
  /** To each command of a shared call. */
  readonly answers?: readonly unknown[];
  /** Requests of this process that the call has granted, with their tokens; an empty token: the request should look for itself. */
  readonly granted?: readonly (readonly [requestId: string, token: string])[];
}

export interface QueueSettings {
  readonly clock: Clock;
  readonly commandTimeoutMs: number;
  /** Makes a connection that is ready for use. */
  connect(): Promise<Connection>;
  /** Creates tables and procedures that have gone. */
  createSchema(connection: Connection): Promise<void>;
  /** False behind a pooler, which may put the next command onto another server connection. */
  mayPrepare(): boolean;
  /**
   * Gives commands to another queue when this one gets no connection (the server's limit is reached). False: there is none, they fail.
   */
  handOver(commands: readonly WaitingCommand[], from: CommandQueue): boolean;
  /** The last value of a shared call: where this process listens. */
  channel(): string | null;
  replied(reply: Reply): void;
}

export interface WaitingCommand extends Command {
  resolve(answer: unknown): void;
  reject(error: unknown): void;
}

/** Commands in one shared call, at most. */
const LARGEST_CALL = 16;
/** Commands that are looked at to fill a shared call. */
const LOOK_AHEAD = 64;
const TRIES = 6;

export class CommandQueue {
  readonly #settings: QueueSettings;
  #waiting: WaitingCommand[] = [];
  #underWay: readonly WaitingCommand[] = [];
  #isWorking = false;
  #connection: Connection | undefined;
  #connecting: Promise<void> | undefined;
  #isClosed = false;

  constructor(settings: QueueSettings) {
    this.#settings = settings;
  }

  get length(): number {
    return this.#waiting.length + this.#underWay.length;
  }

  get isConnected(): boolean {
    return this.#connection !== undefined;
  }

  add(command: WaitingCommand): void {
    this.#waiting.push(command);
    if (this.#isWorking) return;
    this.#isWorking = true;
    // What is asked in one turn of the event loop goes together.
    queueMicrotask(() => void this.#work());
  }

  /** Takes all that waits out of the queue, in order. */
  takeAll(): WaitingCommand[] {
    return this.#waiting.splice(0);
  }

  /** Connects now, instead of at the next command. */
  async connect(): Promise<void> {
    if (this.#connection !== undefined) return;
    // Two may ask at the same time: a command, and who has seen the last connection end.
    this.#connecting ??= this.#connect().finally(() => (this.#connecting = undefined));
    await this.#connecting;
  }

  async #connect(): Promise<void> {
    const withinMs = connectsWithinMs(this.#settings.commandTimeoutMs);
    const connection = await this.#inTime(withinMs, this.#settings.connect(), (late) => late.destroy());
    if (this.#isClosed) {
      connection.destroy();
      throw new EngineUnavailableError("the connection was closed while it was being made");
    }
    this.#connection = connection;
    connection.onEnd(() => {
      if (this.#connection === connection) this.#connection = undefined;
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#drop();
    // Those under way too: not every client library ends them with their connection.
    this.#rejectAll(
      [...this.#underWay, ...this.takeAll()],
      new EngineUnavailableError("the postgres engine is closed"),
    );
  }

  async #work(): Promise<void> {
    while (this.#waiting.length > 0) {
      const commands = this.#nextCall();
      this.#underWay = commands;
      try {
        await this.connect();
      } catch (error) {
        const all = [...commands, ...this.takeAll()];
        if (!this.#settings.handOver(all, this)) this.#rejectAll(all, asHoldfastError(error));
        this.#underWay = [];
        continue;
      }
      try {
        const reply = await this.#run(commands);
        this.#settings.replied(reply);
        for (const [index, command] of commands.entries()) {
          command.resolve(command.statement.isShared ? reply.answers?.[index] : reply);
        }
      } catch (error) {
        const reason = asHoldfastError(error);
        this.#rejectAll(commands, reason);
        // A server that does not answer will not answer those behind it either: they must not wait one after the other.
        if (this.#connection === undefined) this.#rejectAll(this.takeAll(), reason);
      }
      this.#underWay = [];
    }
    this.#isWorking = false;
  }

  /** The first command, and those behind it that may share its call without overtaking another one for their name. */
  #nextCall(): WaitingCommand[] {
    const first = this.#waiting[0];
    if (first?.statement.isShared !== true || this.#waiting.length === 1) return this.#waiting.splice(0, 1);
    const looked = this.#waiting.splice(0, LOOK_AHEAD);
    const taken: WaitingCommand[] = [];
    const left: WaitingCommand[] = [];
    const passed = new Set<string>();
    for (const command of looked) {
      const fits = command.statement === first.statement && taken.length < LARGEST_CALL;
      if (fits && !passed.has(command.lockName)) taken.push(command);
      else {
        passed.add(command.lockName);
        left.push(command);
      }
    }
    this.#waiting = [...left, ...this.#waiting];
    // All transactions lock names in the order of their bytes. The sort keeps the order of those for one name.
    return taken.sort((one, other) => compareText(one.values[0] ?? "", other.values[0] ?? ""));
  }

  async #run(commands: readonly WaitingCommand[]): Promise<Reply> {
    const [first] = commands;
    if (first === undefined) return {};
    const { statement } = first;
    for (let tries = 1; ; tries++) {
      const connection = this.#connection;
      if (connection === undefined) throw new EngineUnavailableError("the connection to PostgreSQL has ended");
      const values = statement.isShared
        ? [
            ...first.values.map((_, index) => arrayOf(commands.map((each) => each.values[index] ?? ""))),
            this.#settings.channel(),
          ]
        : first.values;
      const prepareAs = this.#settings.mayPrepare() ? `holdfast ${statement.name}` : "";
      try {
        const answer = await this.#inTime(
          this.#settings.commandTimeoutMs,
          connection.run(statement.text, values, prepareAs),
        );
        return answer === null || answer === "" ? {} : (JSON.parse(answer) as Reply);
      } catch (error) {
        const failure = failureOf(error);
        if (failure === "broken") this.#drop();
        if (failure === "schema" && tries === 1) await this.#settings.createSchema(connection);
        else if (failure !== "again" || tries === TRIES) throw error;
        else await sleep(this.#settings.clock, 2 ** tries * 4 * this.#settings.clock.random());
      }
    }
  }

  /** Rejects when `work` takes too long; what it brings later goes to `tooLate`. */
  async #inTime<T>(withinMs: number, work: Promise<T>, tooLate?: (late: T) => void): Promise<T> {
    const { clock } = this.#settings;
    let isLate = false;
    return await new Promise<T>((resolve, reject) => {
      const timer = clock.after(withinMs, () => {
        // A blocked event loop runs its timers first: an answer that has arrived meanwhile still counts.
        void nextTurn().then(() => {
          isLate = true;
          reject(new EngineUnavailableError(`PostgreSQL did not answer within ${withinMs} ms`));
        });
      });
      work.then(
        (value) => {
          timer.cancel();
          if (isLate) tooLate?.(value);
          resolve(value);
        },
        (error: unknown) => {
          timer.cancel();
          reject(error);
        },
      );
    });
  }

  #drop(): void {
    const connection = this.#connection;
    this.#connection = undefined;
    connection?.destroy();
  }

  #rejectAll(commands: readonly WaitingCommand[], error: unknown): void {
    for (const command of commands) command.reject(error);
  }
}

function compareText(one: string, other: string): number {
  if (one === other) return 0;
  return one < other ? -1 : 1;
}
