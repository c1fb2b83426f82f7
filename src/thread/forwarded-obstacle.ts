/** An `Obstacle` in the lock thread that forwards each change to the main thread. */
import type { Client, Obstacle } from "../core/contract/engine.ts";
import { NOT_ANSWERED } from "../runtime/errors.ts";

export class ForwardedObstacle implements Obstacle {
  readonly #send: (obstacle: Obstacle) => void;
  #holder: Client | undefined;
  /** The main thread begins with the same. */
  #reason: string | undefined = NOT_ANSWERED;
  #isOutage: boolean | undefined;

  constructor(send: (obstacle: Obstacle) => void) {
    this.#send = send;
  }

  get holder(): Client | undefined {
    return this.#holder;
  }

  set holder(holder: Client | undefined) {
    const isNew = holder?.clientId !== this.#holder?.clientId || holder?.host !== this.#holder?.host;
    this.#holder = holder;
    if (isNew) this.#changed();
  }

  get reason(): string | undefined {
    return this.#reason;
  }

  set reason(reason: string | undefined) {
    const isNew = reason !== this.#reason;
    this.#reason = reason;
    if (isNew) this.#changed();
  }

  get isOutage(): boolean | undefined {
    return this.#isOutage;
  }

  set isOutage(isOutage: boolean | undefined) {
    const isNew = Boolean(isOutage) !== Boolean(this.#isOutage);
    this.#isOutage = isOutage;
    if (isNew) this.#changed();
  }

  #changed(): void {
    this.#send({ holder: this.#holder, reason: this.#reason, isOutage: this.#isOutage });
  }
}
