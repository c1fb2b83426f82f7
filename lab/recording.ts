/** Records a run: the history for the checker, the messages and the state of the servers. */
import { historyArray, type HistoryEvent, HistoryRecorder } from "../engine-kit/history/index.ts";
import type { Clock } from "../src/runtime/clock.ts";
import type { World } from "../engine-kit/simulation/world.ts";
import type { DataChange, Message, ServerState } from "./run.ts";

export class Recording {
  readonly history: HistoryEvent[] = [];
  readonly messages: Message[] = [];
  readonly servers: ServerState[] = [];
  readonly data: DataChange[] = [];
  readonly world: World;
  /** Records events that no client can observe. */
  readonly judge: HistoryRecorder;
  readonly #startMs: number;

  /** All times are relative to the world's time `startMs`. */
  constructor(world: World, startMs: number) {
    this.world = world;
    this.#startMs = startMs;
    this.judge = this.recorder("judge");
  }

  get nowMs(): number {
    return Math.round((this.world.nowMs - this.#startMs) * 10) / 10;
  }

  /** Every process records in the world's time, regardless of its own clock. */
  recorder(process: string): HistoryRecorder {
    const clock = { monotonicMs: () => this.nowMs } as Clock;
    return new HistoryRecorder(process, historyArray(this.history), clock);
  }

  send(from: string, to: string, text: string): Message {
    const message: Message = { from, to, text, sentMs: this.nowMs };
    this.messages.push(message);
    return message;
  }

  wakeUp(from: string, to: string): void {
    this.send(from, to, "wake-up");
  }

  /** Records a state only if the holder has changed, or its expiry has moved by more than rounding. */
  server(state: Omit<ServerState, "atMs">): void {
    const last = this.servers.findLast(({ server }) => server === state.server);
    const same = last !== undefined && last.holder === state.holder;
    if (same && Math.abs((last.endsMs ?? 0) - (state.endsMs ?? 0)) < 2) return;
    this.servers.push({ atMs: this.nowMs, ...state });
  }
}
