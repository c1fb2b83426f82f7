/**
 * No operation runs when a minimum hold ends, so the first waiter must learn that time when the hold begins. A waiter that is
 * polled gets no notification, and learns it from the poll instead.
 */
export class MinHoldWatch {
  /** By request id: the end that the previous poll reported. */
  #reported = new Map<string, string>();

  /**
   * The waiters that must check their state: the first of each name, if its entry in `ends` is new to it.
   * `waiters` is in queue order, and `ends` identifies the earliest end of each name that has a minimum hold.
   */
  due(waiters: readonly string[], nameOf: (requestId: string) => string, ends: ReadonlyMap<string, string>): string[] {
    const previous = this.#reported;
    this.#reported = new Map();
    for (const [name, [first]] of Map.groupBy(waiters, nameOf)) {
      const end = ends.get(name);
      if (first !== undefined && end !== undefined) this.#reported.set(first, end);
    }
    return [...this.#reported]
      .filter(([requestId, end]) => previous.get(requestId) !== end)
      .map(([requestId]) => requestId);
  }
}
