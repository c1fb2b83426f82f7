/**
 * Keeps a session's requests for one name in call order. A creation is repeated if the container is missing or the reply
 * is lost, and a pipelined successor would then overtake it. Later requests therefore wait, and are sent as one batch.
 */
export class CreationOrder {
  #inFlight = 0;
  #waiting: (() => void)[] = [];

  /** Calls `create` at once, or when the previous batch has settled. */
  async run<T>(create: () => Promise<T>): Promise<T> {
    if (this.#inFlight === 0) this.#inFlight++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await create();
    } finally {
      if (--this.#inFlight === 0) {
        this.#inFlight = this.#waiting.length;
        for (const start of this.#waiting.splice(0)) start();
      }
    }
  }
}
