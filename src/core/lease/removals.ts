/**
 * A client's own requests that have ended, but may still be in the store. A request that does not wait must not take
 * one of them for a holder.
 */
export class Removals {
  /** Contains only the names with a removal in flight. */
  readonly #byName = new Map<string, Promise<void>>();

  /** `removal` must not reject. */
  add(name: string, removal: Promise<void>): void {
    const earlier = this.#byName.get(name);
    const all = earlier === undefined ? removal : removal.then(() => earlier);
    this.#byName.set(name, all);
    void all.then(() => {
      if (this.#byName.get(name) === all) this.#byName.delete(name);
    });
  }

  /** Resolves when the removals of `name` that are in flight now have ended. Undefined if there are none. */
  of(name: string): Promise<void> | undefined {
    return this.#byName.get(name);
  }
}
