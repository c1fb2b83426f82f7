/**
 * Tracks the current container of each name. When a sequence counter approaches 2^31, requests continue in the next
 * generation. A permanent marker keeps the old container from being deleted and counting from 0 again.
 */

/** The marker: a persistent child. */
export const SEALED = "sealed";
const MAX_NAMES = 10_000;

export class Generations {
  /** Contains only the rare names that are past their first generation. */
  readonly #current = new Map<string, number>();

  /** All earlier generations are known to be sealed and empty. */
  of(name: string): number {
    return this.#current.get(name) ?? 0;
  }

  /** Records that all generations before `generation` are sealed and empty. */
  reached(name: string, generation: number): void {
    if (generation <= this.of(name)) return;
    // A dropped entry only costs another check of each generation.
    if (this.#current.size >= MAX_NAMES) this.#current.clear();
    this.#current.set(name, generation);
  }
}
