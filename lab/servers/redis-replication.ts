/** A Redis master and a replica with replication lag. */
import type { World } from "../../engine-kit/simulation/world.ts";
import type { RecordedRedis } from "./redis-recording.ts";

export class ReplicatedRedis {
  master: RecordedRedis;
  #replica: RecordedRedis;
  readonly #world: World;
  readonly #lagMs: number;
  /** The number of commands that the master has executed, and the number that the replica has received. */
  #written = 0;
  #received = 0;
  /** Counts failovers, so that data in flight from a former master can be discarded. */
  #term = 0;

  constructor(world: World, [master, replica]: readonly [RecordedRedis, RecordedRedis], lagMs: number) {
    this.#world = world;
    this.#lagMs = lagMs;
    this.master = master;
    this.#replica = replica;
    for (const each of [master, replica])
      each.onChange = () => {
        if (each === this.master) this.#replicate();
      };
  }

  /** Promotes the replica. The former master returns as its replica. */
  failOver(): void {
    [this.master, this.#replica] = [this.#replica, this.master];
    this.#replica.restartEmpty();
    this.#term++;
    this.#replicate();
  }

  /** Implements WAIT: resolves, within `waitMs`, to the number of replicas that have the master's current data. */
  async wait(waitMs: number, sleep: (ms: number) => Promise<void>): Promise<number> {
    const [wanted, untilMs] = [this.#written, this.#world.nowMs + waitMs];
    while (this.#received < wanted && this.#world.nowMs < untilMs) await sleep(5);
    return this.#received >= wanted ? 1 : 0;
  }

  #replicate(): void {
    const [written, term, data] = [++this.#written, this.#term, this.master.copy()];
    this.#world.after(this.#lagMs, () => {
      if (term !== this.#term) return;
      this.#received = written;
      this.#replica.load(data);
    });
  }
}
