/** A client of a correct or naive lock, and the resource that the lock protects. All operations are recorded. */
import { setTimeout as sleep } from "node:timers/promises";
import { runningTime } from "../../../engine-kit/expect.ts";
import { memoryFence, StaleTokenError } from "../../../src/fence/index.ts";
import type { HistoryEvent } from "../../../engine-kit/history/event.ts";
import {
  historyArray,
  HistoryRecorder,
  type RecordedGrant,
  type RecordedRequest,
} from "../../../engine-kit/history/index.ts";
import type { PlantedLock } from "./lock.ts";

const THING = "thing";
/** Long enough to be visible in a timeline. */
const STAY_MS = 20;

/** The history of one scene, and its protected resource. */
export class Scene {
  readonly events: HistoryEvent[] = [];
  readonly #judge = this.recorder("judge");
  readonly #fence = memoryFence({ name: THING });
  readonly #written: string[] = [];

  recorder(process: string): HistoryRecorder {
    return new HistoryRecorder(process, historyArray(this.events));
  }

  killed(victim: string): void {
    this.#judge.tell({ kind: "killed", victim });
  }

  /** Writes with a token are fenced. The resource cannot distinguish other writers. */
  write(write: string, token: bigint | undefined): boolean {
    try {
      if (token !== undefined) this.#fence.enter(token);
    } catch (error) {
      if (error instanceof StaleTokenError) return false;
      throw error;
    }
    this.#written.push(write);
    return true;
  }

  end(): HistoryEvent[] {
    for (const write of this.#written) this.#judge.tell({ kind: "applied", resource: THING, write });
    this.#judge.tell({ kind: "ended" });
    return this.events;
  }
}

export class User {
  readonly #scene: Scene;
  readonly #name: string;
  readonly #lock: PlantedLock;
  readonly #recorder: HistoryRecorder;
  #request: RecordedRequest | undefined;
  #grant: RecordedGrant | undefined;
  #inside = Promise.withResolvers<boolean>();
  #dead = false;
  #left = false;

  constructor(scene: Scene, name: string, lock: PlantedLock) {
    this.#scene = scene;
    this.#name = name;
    this.#lock = lock;
    this.#recorder = scene.recorder(name);
  }

  /** Begins to wait for the lock. */
  ask(): this {
    const request = (this.#request = this.#recorder.request({ name: "lock" }));
    this.#lock.acquire().then(
      (grant) => {
        if (this.#dead) return;
        request.granted(grant);
        this.#grant = grant;
        this.#inside.resolve(true);
      },
      (error: unknown) => {
        if (this.#dead) return;
        request.refused(String(error));
        this.#inside.resolve(false);
      },
    );
    return this;
  }

  /** Waits up to `ms` for the grant, and resolves to whether it came. */
  inside(ms: number): Promise<boolean> {
    const settled = new AbortController();
    const timeout = runningTime(ms, settled.signal).then(() => false);
    return Promise.race([this.#inside.promise, timeout]).finally(() => settled.abort());
  }

  write(): void {
    const writing = this.#request?.writing(THING);
    if (writing !== undefined) writing.done(this.#scene.write(writing.write, this.#grant?.token));
  }

  /** Has no effect unless the client holds the lock. */
  async leave(): Promise<void> {
    if (this.#left || this.#dead || !(await this.inside(0))) return;
    this.#left = true;
    await sleep(STAY_MS);
    this.#request?.releasing();
    await this.#lock.release();
    this.#request?.released();
  }

  /** Waits up to `ms` until the client neither holds nor awaits the lock. */
  async finish(ms: number): Promise<void> {
    if (this.#request === undefined || this.#dead) return;
    await this.inside(ms);
    await this.leave();
  }

  die(): void {
    this.#dead = true;
    this.#scene.killed(this.#name);
    this.#lock.die();
  }

  async close(): Promise<void> {
    await this.#lock.close();
  }
}
