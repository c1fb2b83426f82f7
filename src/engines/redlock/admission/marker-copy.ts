/**
 * A node receives the markers of the others before it votes, so that markers survive restarts of one node after
 * another.
 *
 * A quarantine ends for all clients at once. If all of them copied, the nodes would respond too late, and each timeout
 * would restart a copy. One client therefore reserves the work. The reservation only limits the load: concurrent copies
 * are safe, and a client admits a node only after a complete copy of its own.
 */
import type { RedlockNode } from "../node.ts";
import { copyReservationKey, globOf, MARKER_PREFIX, MERGE_MARKERS, RESERVE_COPY, VOTE_KEY } from "../scripts.ts";

/** How long a client that stops copying delays the others. */
const RESERVATION_MS = 1_000;

/**
 * Returns false, without copying, if another client is at work. `subject` names the quarantine that has ended. The
 * first target stores the reservation, so all clients must list the targets in the same order.
 */
export async function tryCopyMarkers(
  subject: string,
  sources: readonly RedlockNode[],
  targets: readonly RedlockNode[],
): Promise<boolean> {
  const [keeper] = targets;
  if (keeper === undefined) return true;
  const reservation = copyReservationKey(subject);
  const [reserved] = await keeper.eval(RESERVE_COPY, [reservation], [String(RESERVATION_MS)]);
  if (Number(reserved) === 0) return false;

  for (const source of sources) {
    const others = targets.filter((target) => target !== source);
    let cursor = "0";
    do {
      const renewal = keeper.command(["pexpire", keeper.source.written(reservation), String(RESERVATION_MS)]);
      [cursor] = await Promise.all([copyPage(source, others, cursor), renewal]);
    } while (cursor !== "0");
  }
  return true;
}

/** Returns the cursor of the next page. */
async function copyPage(source: RedlockNode, targets: readonly RedlockNode[], cursor: string): Promise<string> {
  const { keyPrefix } = source.source;
  const pattern = `${globOf(keyPrefix + MARKER_PREFIX)}*`;
  const page = await source.command(["scan", cursor, "match", pattern, "count", "1000"]);
  const [next, found] = page as [string, string[]];
  if (found.length === 0) return next;
  const keys = [VOTE_KEY, ...found.map((key) => key.slice(keyPrefix.length))];
  const versions = (await source.eval(MERGE_MARKERS, keys, [""])).slice(3).map(String);
  await Promise.all(targets.map((target) => target.eval(MERGE_MARKERS, keys, ["", ...versions])));
  return next;
}
