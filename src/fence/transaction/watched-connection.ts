/** Passes the statements of a MySQL transaction through the `Lane` of its connection. */
import type { Libraries } from "./library.ts";
import type { Lane, Watching } from "./mysql/lane.ts";
import type { Fate } from "./scope/fate.ts";

/** The interceptors stay, because a library can pass the connection on before the callback has ended. */
const lanes = new WeakMap<object, Lane>();

/**
 * Reports to `fate` if the transaction `tx` ends. Resolves to undefined unless it is on MySQL. Otherwise call `drain`
 * on the result before reading `fate`, and `stop` before the library ends the transaction.
 */
export async function watchConnection(libraries: Libraries, tx: unknown, fate: Fate): Promise<Watching | undefined> {
  const connection = await libraries.mysqlConnectionOf(tx);
  if (connection === undefined) return undefined;
  const lane = lanes.get(connection.target) ?? connection.createLane();
  lanes.set(connection.target, lane);
  return lane.watch(fate, () => libraries.test("hasFinished", tx));
}
