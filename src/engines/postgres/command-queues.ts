/** The connections for locking and releasing: opened as they are needed, and which command goes to which. */
import type { Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { CommandQueue, type Command, type QueueSettings, type WaitingCommand } from "./command-queue.ts";

/** After the server has refused one more connection, how long no other is tried. */
const REFUSED_PAUSE_MS = 1_000;

/** A lock name with commands under way: the next one goes to the same queue, behind them. */
interface BusyName {
  queue: CommandQueue;
  commands: number;
}

export class CommandQueues {
  readonly #settings: QueueSettings;
  readonly #clock: Clock;
  readonly #most: number;
  #queues: CommandQueue[] = [];
  readonly #busyNames = new Map<string, BusyName>();
  #noneBeforeMs = -Infinity;
  #isClosed = false;

  constructor(settings: Omit<QueueSettings, "handOver">, most: number) {
    this.#settings = { ...settings, handOver: (commands, from) => this.#handOver(commands, from) };
    this.#clock = settings.clock;
    this.#most = most;
  }

  /** Sends a command behind all others for its lock name. Rejects with `EngineUnavailableError` or `ConfigError`. */
  send<T>(command: Command): Promise<T> {
    if (this.#isClosed) return Promise.reject(new EngineUnavailableError("the postgres engine is closed"));
    return new Promise<T>((resolve, reject) => {
      const { lockName } = command;
      const busy = this.#busyNames.get(lockName) ?? { queue: this.#freeQueue(), commands: 0 };
      busy.commands++;
      this.#busyNames.set(lockName, busy);
      const done = (): void => {
        if (--busy.commands === 0) this.#busyNames.delete(lockName);
      };
      busy.queue.add({
        ...command,
        resolve: (answer) => {
          done();
          resolve(answer as T);
        },
        reject: (error) => {
          done();
          reject(error);
        },
      });
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const queue of this.#queues) queue.close();
  }

  /** A queue with nothing to do, else a new one, else the shortest. */
  #freeQueue(): CommandQueue {
    let shortest = this.#queues[0];
    for (const queue of this.#queues) if (queue.length < (shortest?.length ?? Infinity)) shortest = queue;
    const mayAdd = this.#queues.length < this.#most && this.#clock.monotonicMs() >= this.#noneBeforeMs;
    if (shortest !== undefined && (shortest.length === 0 || !mayAdd)) return shortest;
    const queue = new CommandQueue(this.#settings);
    this.#queues.push(queue);
    return queue;
  }

  #handOver(commands: readonly WaitingCommand[], from: CommandQueue): boolean {
    const to = this.#queues.find((queue) => queue !== from && queue.isConnected);
    if (to === undefined) return false;
    this.#noneBeforeMs = this.#clock.monotonicMs() + REFUSED_PAUSE_MS;
    this.#queues = this.#queues.filter((queue) => queue !== from);
    for (const command of commands) {
      const busy = this.#busyNames.get(command.lockName);
      if (busy !== undefined) busy.queue = to;
      to.add(command);
    }
    return true;
  }
}
