/**
 * The grant rule as pure functions. Each name has a FIFO queue, and the held requests are always a prefix of it.
 * Engines that implement the rule themselves are tested against these functions. It follows the Web Locks API and
 * ZooKeeper's lock recipe.
 */

export type LockMode = "exclusive" | "shared";

/** The fields of a request that the grant rule uses. */
export interface Wish {
  readonly mode: LockMode;
  /** The maximum number of concurrent holders: 1 if exclusive, a semaphore's permits, or `Infinity` for a reader. */
  readonly limit: number;
}

/**
 * Returns how many requests of `queue` may be held, given that the first `held` already are. Never less than `held`.
 */
export function heldPrefix(queue: readonly Wish[], held = 0): number {
  let length = 0;
  let smallest = Infinity;
  for (const wish of queue) {
    if (length >= held && !joins(wish, length, smallest, queue[0])) break;
    smallest = Math.min(smallest, limitOf(wish));
    length++;
  }
  return length;
}

/** Whether `wish` may join a prefix of `length` requests whose smallest limit is `smallest` and whose head is `head`. */
function joins(wish: Wish, length: number, smallest: number, head: Wish | undefined): boolean {
  if (length === 0 || head === undefined) return true;
  if (wish.mode === "exclusive" || head.mode === "exclusive") return false;
  return length < Math.min(smallest, wish.limit);
}

function limitOf(wish: Wish): number {
  return wish.mode === "exclusive" ? 1 : wish.limit;
}

/** Whether the request at `index` may be held. Equivalent to `index < heldPrefix(queue)`. */
export function mayHold(queue: readonly Wish[], index: number): boolean {
  return index < heldPrefix(queue.slice(0, index + 1));
}

/**
 * Returns the positions that the waiter at `index` must watch, nearest first: it cannot be granted until one of them
 * leaves. An exclusive request watches its predecessor, a reader the nearest exclusive request, and a request with
 * limit n watches n predecessors. Empty if it may be held now.
 */
export function watched(queue: readonly Wish[], index: number): number[] {
  const wish = queue[index];
  if (wish === undefined || mayHold(queue, index)) return [];
  if (wish.mode === "exclusive") return [index - 1];
  let strictest = index;
  let smallest = wish.limit;
  for (let ahead = index - 1; ahead >= 0; ahead--) {
    const other = queue[ahead];
    if (other?.mode === "exclusive") return [ahead];
    if (other !== undefined && other.limit < smallest) {
      smallest = other.limit;
      strictest = ahead;
    }
  }
  // Only shared requests ahead. The one with the smallest limit is among those watched: its leaving may raise the limit.
  const positions = strictest === index ? [] : [strictest];
  for (let ahead = index - 1; ahead >= 0 && positions.length < smallest; ahead--) {
    if (ahead !== strictest) positions.push(ahead);
  }
  return positions.sort((left, right) => right - left);
}
