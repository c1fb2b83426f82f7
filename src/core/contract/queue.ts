/**
 * The grant rule. Each name has a FIFO queue, and the held requests are always a prefix of it. The memory, SQLite and
 * ZooKeeper engines use this code, and the Lua and SQL versions are tested against it. It follows the Web Locks API and
 * ZooKeeper's lock recipe.
 *
 * SQLite, Redis and MySQL only compare the number of holders with the lowest limit. Their stored formats therefore
 * record a derived limit for each weighted request:
 *
 *     max(1, lowest permits − Σ (weight − 1)), over the shared requests up to and including it
 *
 * Counting holders is then exact. When a request leaves, the limits behind it are too low until they are derived again,
 * but never too high.
 *
 * A store that can detect a closed connection does not grant a waiter whose client has disconnected. When that waiter
 * reaches the front, the store drops it as if its lease had expired. All of these conditions must hold:
 *
 * - The request is pending. A grant is never revoked, so a wrong verdict costs a place in the queue, but never a lock.
 * - It is marked `isDroppable`. Its replacement is not, so a server that misjudges cannot starve the caller.
 * - Its client provided evidence of its connection, such as a subscription, and that evidence is gone.
 * - Another connection has been open since before the request's last keep-alive. A restart or failover closes all
 *   connections, and must not empty the queue.
 */

/** An exclusive lock has one holder. Shared holders run concurrently, but never together with an exclusive one. */
export type LockMode = "exclusive" | "shared";

/** The fields of a request that the grant rule uses. */
export interface QueueRequest {
  readonly mode: LockMode;
  /** The maximum number of concurrent holders: 1 if exclusive, a semaphore's permits, or `Infinity` for a reader. */
  readonly limit: number;
  /** How many of a semaphore's permits the request occupies; at most `limit`. Default: 1. */
  readonly weight?: number | undefined;
}

/** The current holders of a name, reduced to their number, their total weight and their lowest limit. */
export class HolderSummary {
  #count = 0;
  #weight = 0;
  /** The holders with a limit of 1. Most queues have no others, and then need no map. */
  #exclusiveCount = 0;
  /** The limits of the other holders. */
  #lowestLimit = Infinity;
  #countsByLimit: Map<number, number> | undefined;

  get count(): number {
    return this.#count;
  }

  /** Whether `request` may be held together with the current holders. */
  admits(request: QueueRequest): boolean {
    const limit = this.#exclusiveCount > 0 ? 1 : Math.min(this.#lowestLimit, limitOf(request));
    return this.#count === 0 || this.#weight + weightOf(request) <= limit;
  }

  add(holder: QueueRequest, count: number = 1): void {
    const limit = limitOf(holder);
    this.#count += count;
    this.#weight += count * weightOf(holder);
    if (limit === 1) {
      this.#exclusiveCount += count;
      return;
    }
    this.#countsByLimit ??= new Map();
    this.#countsByLimit.set(limit, (this.#countsByLimit.get(limit) ?? 0) + count);
    this.#lowestLimit = Math.min(this.#lowestLimit, limit);
  }

  remove(holder: QueueRequest): void {
    const limit = limitOf(holder);
    this.add(holder, -1);
    if (this.#countsByLimit?.get(limit) !== 0) return;
    this.#countsByLimit.delete(limit);
    this.#lowestLimit = Math.min(...this.#countsByLimit.keys());
  }
}

function limitOf({ mode, limit }: QueueRequest): number {
  return mode === "exclusive" ? 1 : limit;
}

function weightOf({ weight = 1 }: QueueRequest): number {
  return weight;
}

/**
 * Returns how many requests of `queue` may be held, given that the first `held` already are. Never less than `held`.
 */
export function heldPrefix(queue: readonly QueueRequest[], held = 0): number {
  const holders = new HolderSummary();
  for (const request of queue) {
    if (holders.count >= held && !holders.admits(request)) break;
    holders.add(request);
  }
  return holders.count;
}

/** Whether the request at `index` may be held. Equivalent to `index < heldPrefix(queue)`. */
export function mayHold(queue: readonly QueueRequest[], index: number): boolean {
  return index < heldPrefix(queue.slice(0, index + 1));
}

const MAX_FRONT_WAITERS = 32;

/**
 * Returns the waiters that must know when a minimum hold ends, because no operation runs at that time. The first
 * waiter's client may have stopped, so among the first waiters that can hold the lock together, one of each connection
 * is chosen.
 */
export function minHoldWatchers<Waiter extends QueueRequest>(
  waiters: Iterable<Waiter>,
  connectionOf: (waiter: Waiter) => unknown,
): Waiter[] {
  const front = new HolderSummary();
  const watchers = new Map<unknown, Waiter>();
  for (const waiter of waiters) {
    if (front.count === MAX_FRONT_WAITERS || !front.admits(waiter)) break;
    front.add(waiter);
    if (!watchers.has(connectionOf(waiter))) watchers.set(connectionOf(waiter), waiter);
  }
  return [...watchers.values()];
}

/**
 * Returns the positions that the waiter at `index` must watch, nearest first: it cannot be granted until one of them
 * leaves. An exclusive request watches its predecessor, a reader the nearest exclusive request, and a request with
 * limit n watches up to n predecessors. Empty if it may be held now.
 */
export function watched(queue: readonly QueueRequest[], index: number): number[] {
  const request = queue[index];
  if (request === undefined || mayHold(queue, index)) return [];
  if (request.mode === "exclusive") return [index - 1];
  let strictest = index;
  let smallest = request.limit;
  for (let ahead = index - 1; ahead >= 0; ahead--) {
    const other = queue[ahead];
    if (other?.mode === "exclusive") return [ahead];
    if (other !== undefined && other.limit < smallest) {
      smallest = other.limit;
      strictest = ahead;
    }
  }
  // All predecessors are shared. The one with the lowest limit is watched, because its departure may raise the limit.
  const positions = strictest === index ? [] : [strictest];
  let weight = weightOf(request) + (strictest === index ? 0 : weightOf(queue[strictest] ?? request));
  for (let ahead = index - 1; ahead >= 0 && weight <= smallest; ahead--) {
    if (ahead === strictest) continue;
    positions.push(ahead);
    weight += weightOf(queue[ahead] ?? request);
  }
  return positions.sort((left, right) => right - left);
}
