/**
 * Long-lived collections of short-lived entries, such as the requests of a lock manager.
 *
 * V8 rebuilds the table of a `Map` after every few deletions. The discarded table keeps its entries, and the new one is
 * allocated in the same generation. Once a table is old, most entries therefore stay reachable until the next full
 * collection, and are promoted with everything that they refer to. A new `Map` starts with a young table.
 */

const MIN_WRITES_PER_COPY = 256;
/** Keeps the cost of copying small for a large collection. */
const WRITES_PER_COPIED_ENTRY = 8;

/** Behaves like a `Map`. It keeps its table for as long as an iteration is unfinished. */
export class TransientMap<Key, Value> implements ReadonlyMap<Key, Value> {
  #map = new Map<Key, Value>();
  #writesUntilCopy = MIN_WRITES_PER_COPY;
  #iterations = 0;

  get size(): number {
    return this.#map.size;
  }

  has(key: Key): boolean {
    return this.#map.has(key);
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  set(key: Key, value: Value): void {
    this.#map.set(key, value);
    if (--this.#writesUntilCopy <= 0 && this.#iterations === 0) this.#replace(new Map(this.#map));
  }

  delete(key: Key): boolean {
    if (this.#map.size !== 1 || this.#iterations > 0 || !this.#map.has(key)) return this.#map.delete(key);
    // V8 would rebuild the empty table, which takes several times as long as creating a map.
    this.#replace(new Map());
    return true;
  }

  clear(): void {
    this.#map.clear();
  }

  keys(): Generator<Key, undefined> {
    return this.#iterate((map) => map.keys());
  }

  values(): Generator<Value, undefined> {
    return this.#iterate((map) => map.values());
  }

  entries(): Generator<[Key, Value], undefined> {
    return this.#iterate((map) => map.entries());
  }

  [Symbol.iterator](): Generator<[Key, Value], undefined> {
    return this.entries();
  }

  forEach(visit: (value: Value, key: Key, map: ReadonlyMap<Key, Value>) => void, thisArgument?: unknown): void {
    for (const [key, value] of this) visit.call(thisArgument, value, key, this);
  }

  *#iterate<Item>(select: (map: Map<Key, Value>) => Iterable<Item>): Generator<Item, undefined> {
    this.#iterations++;
    try {
      yield* select(this.#map);
    } finally {
      this.#iterations--;
    }
  }

  #replace(map: Map<Key, Value>): void {
    this.#map = map;
    this.#writesUntilCopy = Math.max(MIN_WRITES_PER_COPY, this.#map.size * WRITES_PER_COPIED_ENTRY);
  }
}

/** Behaves like a `Set`. */
export class TransientSet<Item> {
  readonly #items = new TransientMap<Item, true>();

  get size(): number {
    return this.#items.size;
  }

  has(item: Item): boolean {
    return this.#items.has(item);
  }

  add(item: Item): void {
    this.#items.set(item, true);
  }

  delete(item: Item): boolean {
    return this.#items.delete(item);
  }

  [Symbol.iterator](): Generator<Item, undefined> {
    return this.#items.keys();
  }
}
