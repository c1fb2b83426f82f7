/** The parts of a finding's advice: a remedy, what it costs, and fencing as the alternative. */

const COST = "Cost:";
const FENCING =
  "Fencing needs no server change: each write checks lock.token, which rejects a stale holder (docs/guide/fencing.md)";

/** The cost of making a server durable. */
export const FLUSH_COST = "every write on the server waits for the disk, including those of other applications";
export const LONGER_LEASE_COST = "the lock of a crashed holder stays unavailable for longer";
/** The cost of any remedy that changes where the locks are stored. */
export const MOVE_COST = "locks and job records do not move, so all clients must stop and switch together";

/** For a remedy that costs latency, availability, data or hardware. Repairing a failed server has no such cost. */
export function withCost(remedy: string, cost: string): string {
  return `${remedy}. ${COST} ${cost}`;
}

/** For a risk of two holders whose tokens are still ordered. That excludes independent servers behind one address. */
export function orFencing(advice: string): string {
  return `${advice}. ${FENCING}`;
}

/** Splits advice into its parts, for printing one per line. */
export function partsOf(advice: string): string[] {
  return advice.replaceAll(`. ${COST}`, `\n${COST}`).replace(`. ${FENCING}`, `\n${FENCING}`).split("\n");
}
