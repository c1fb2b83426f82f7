/** All connections of one engine: for commands, for renewals, and some that sleep until a waiter is woken. */
import { Backoff } from "../../runtime/backoff.ts";
import { sleep, type Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { ConnectionSettings, Result } from "./client.ts";
import type { CommandQueue } from "./command-queue.ts";
import { CommandQueues } from "./command-queues.ts";
import { failure, isMissingTable, maySendAgain } from "./failure.ts";
import { prepareSchema } from "./schema.ts";
import { checkServer, checkVersion, type ServerInfo } from "./server-info.ts";
import { openSession, type Session } from "./session.ts";
import type { Packet } from "./statements.ts";
import type { WakeupLocks } from "./wakeup-locks.ts";

export interface ConnectionsOptions {
  readonly clock: Clock;
  readonly settings: () => ConnectionSettings;
  readonly migrate: boolean;
  readonly commandTimeoutMs: number;
  /** How many queues of commands there may be. */
  readonly connections: number;
}

/** Between tries after deadlocks and lock time-outs: short pauses, partly random. */
const FIRST_PAUSE_MS = 4;
const LONGEST_PAUSE_MS = 100;
/** For connecting, making the tables and checking the server. */
const OPENING_MS = 10_000;

export class Connections {
  readonly queues: CommandQueues;
  readonly #options: ConnectionsOptions;
  #makingTables: Promise<void> | undefined;

  constructor(options: ConnectionsOptions) {
    this.#options = options;
    const { clock, commandTimeoutMs: timeoutMs } = options;
    this.queues = new CommandQueues({ clock, open: () => this.connect(), timeoutMs }, options.connections);
  }

  /** Connects, makes or checks the tables, checks the server. Rejects with `ConfigError` or `EngineUnavailableError`. */
  async open(): Promise<ServerInfo> {
    const sessions: Session[] = [];
    const timer = this.#options.clock.after(OPENING_MS, () => {
      for (const session of sessions) session.destroy();
    });
    try {
      const session = await this.connect(OPENING_MS);
      sessions.push(session);
      await checkVersion(session);
      await this.#persist(() => prepareSchema(session, this.#options.migrate), "making the tables");
      const other = await this.connect(OPENING_MS);
      sessions.push(other);
      const info = await checkServer(session, other, this.#options.clock);
      this.queues.use(session, other);
      return info;
    } catch (error) {
      for (const session of sessions) session.destroy();
      throw failure(error, "opening the mysql engine");
    } finally {
      timer.cancel();
    }
  }

  /** A new connection, set up. */
  connect(timeoutMs: number = this.#options.commandTimeoutMs): Promise<Session> {
    const { settings, clock } = this.#options;
    return openSession({ settings: settings(), clock, timeoutMs });
  }

  /**
   * Sends a packet through `queue`; again after a deadlock or a lock time-out, or when the tables had gone. Rejects with an error of ours. `doing` completes
   * "while …"; `name`, `comesFirst`: see `CommandQueue.run`.
   */
  run(
    queue: CommandQueue,
    build: (locks: WakeupLocks) => Packet,
    doing: string,
    name?: Uint8Array,
    comesFirst?: boolean,
  ): Promise<readonly Result[]> {
    return this.#persist(() => queue.run(build, name, comesFirst), doing);
  }

  close(): void {
    this.queues.close();
  }

  /** The database was made anew while we were connected. All commands that notice it wait for the same tables. */
  #makeTables(): Promise<void> {
    this.#makingTables ??= this.#makeTablesOnce().finally(() => (this.#makingTables = undefined));
    return this.#makingTables;
  }

  async #makeTablesOnce(): Promise<void> {
    const { clock, commandTimeoutMs, migrate } = this.#options;
    const doing = "making the tables again";
    const session = await this.connect().catch((error: unknown) => {
      throw failure(error, doing);
    });
    const timer = clock.after(commandTimeoutMs, () => session.destroy());
    try {
      await this.#persist(() => prepareSchema(session, migrate), doing);
    } finally {
      timer.cancel();
      session.end();
    }
  }

  async #persist<T>(attempt: () => Promise<T>, doing: string): Promise<T> {
    const { clock, commandTimeoutMs } = this.#options;
    const untilMs = clock.monotonicMs() + commandTimeoutMs;
    const pause = new Backoff(clock, FIRST_PAUSE_MS, LONGEST_PAUSE_MS);
    for (let tries = 1; ; tries++) {
      try {
        return await attempt();
      } catch (error) {
        if (isMissingTable(error) && tries === 1) {
          await this.#makeTables();
          continue;
        }
        if (!maySendAgain(error)) throw failure(error, doing);
        if (clock.monotonicMs() >= untilMs) {
          throw new EngineUnavailableError(
            `gave up after ${tries} deadlocks or lock time-outs in a row while ${doing}`,
            { cause: failure(error, doing).cause },
          );
        }
        await sleep(clock, pause.next());
      }
    }
  }
}
