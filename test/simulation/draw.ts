/** The random choices from which workloads and conditions build their steps. */
import type { World } from "../../engine-kit/simulation/world.ts";
import type { Kind, Setup, Step } from "./program.ts";
import type { Shape } from "./setting.ts";

export const CLIENTS = 4;
const SHARED_NAMES = 2;
const START_MS = 100;

export class Draw {
  readonly world: World;
  readonly shape: Shape;
  readonly setup: Setup;
  readonly isShort: boolean;
  /** Steps begin before this time. */
  readonly spanMs: number;
  /** The steps of the workloads, at which conditions aim. */
  work: Step[] = [];
  #names = SHARED_NAMES;

  constructor(world: World, shape: Shape, setup: Setup, spanMs: number) {
    this.world = world;
    this.shape = shape;
    this.setup = setup;
    this.isShort = setup.leases === "short";
    this.spanMs = spanMs;
  }

  chance(share: number): boolean {
    return this.world.chance(share);
  }

  /** An integer from `min` to `max`. */
  int(min: number, max: number): number {
    return Math.floor(this.world.between(min, max + 1));
  }

  /** Like `int`, with every order of magnitude equally likely. */
  scale(min: number, max: number): number {
    return Math.round(min * (max / min) ** this.world.random());
  }

  pick<T>(items: readonly T[]): T {
    return items[this.int(0, items.length - 1)];
  }

  times(min: number, max: number, steps: (index: number) => Step | Step[]): Step[] {
    return Array.from({ length: this.int(min, max) }, (_, index) => steps(index)).flat();
  }

  atMs(): number {
    return this.int(START_MS, this.spanMs);
  }

  client(): number {
    return this.int(0, CLIENTS - 1);
  }

  otherClient(client: number): number {
    return (client + this.int(1, CLIENTS - 1)) % CLIENTS;
  }

  server(): number {
    return this.int(0, this.shape.servers - 1);
  }

  /** One of the names that all workloads share. */
  name(): number {
    return this.int(0, SHARED_NAMES - 1);
  }

  newName(): number {
    return this.#names++;
  }

  /** A name of the workload's own is quiet enough for the tight checks; a shared one mixes the workloads. */
  anyName(): number {
    return this.chance(0.5) ? this.name() : this.newName();
  }

  kind(): Kind {
    return this.shape.features.includes("shared") ? this.pick(["mutex", "read", "write", this.int(1, 4)]) : "mutex";
  }

  /** One hold in ten outlasts several renewals. */
  holdMs(): number {
    const { ttlMs } = this.shape;
    return this.chance(0.1) ? this.int(1, this.isShort ? 3 * ttlMs : ttlMs) : this.scale(1, Math.min(ttlMs / 4, 1_000));
  }

  waitMs(): number | null {
    return this.chance(0.4) ? null : this.chance(0.25) ? 0 : this.scale(10, 2 * this.shape.ttlMs);
  }

  /** A time and a client for a fault: often within an exchange of that client, or during its hold or wait. */
  target(): { atMs: number; client: number } {
    if (this.chance(0.3) || this.work.length === 0) return { atMs: this.atMs(), client: this.client() };
    const { atMs, client } = this.pick(this.work);
    return { atMs: atMs + (this.chance(0.5) ? this.int(-5, 15) : this.scale(10, this.shape.ttlMs / 3)), client };
  }
}
