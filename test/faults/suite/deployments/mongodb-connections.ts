/** The connections that MongoDB keeps after their client has gone. In both functions, each member has one proxy. */
import type { FaultProxy } from "../../../../servers/fault-proxy.ts";
import type { MongodbServer } from "../../../../servers/mongodb.ts";
import { WAKEUPS } from "../../../../src/engines/mongodb/schema.ts";

interface Operation {
  readonly op: string;
  readonly ns: string;
  readonly secs_running: number;
  readonly cursor?: { readonly originatingCommand: { readonly filter?: { readonly to?: string } } };
}

/**
 * The server notices a closed socket only when its wait for notifications ends, up to 25 seconds later. `close()` ends
 * that wait with a notification, which a killed process cannot send. This sends it for every wait whose socket is
 * closed, and ends no other command.
 */
export async function endAbandonedWaits(
  members: readonly MongodbServer[],
  proxies: readonly FaultProxy[],
  onPrimary: MongodbServer["command"],
): Promise<void> {
  const operations = await Promise.all(proxies.map((proxy, n) => abandonedOperations(members[n], proxy)));
  const to = operations.flat().flatMap(({ cursor }) => cursor?.originatingCommand.filter?.to ?? []);
  if (to.length > 0) await onPrimary({ insert: WAKEUPS, documents: [{ to }] });
}

/** One line for each member that has open connections. */
export async function describeConnections(
  members: readonly MongodbServer[],
  proxies: readonly FaultProxy[],
): Promise<string[]> {
  const lines: string[] = [];
  for (const [n, proxy] of proxies.entries()) {
    if (proxy.connections === 0) continue;
    const count = `${proxy.connections} connections, of which the client has closed ${proxy.closedByClient.length}`;
    const running = await abandonedOperations(members[n], proxy).then(
      (operations) => operations.map(({ op, ns, secs_running }) => `${op} on ${ns} has run for ${secs_running} s`),
      (error: unknown) => [`currentOp failed: ${String(error)}`],
    );
    lines.push([count, ...running].join("; "));
  }
  return lines;
}

async function abandonedOperations(member: MongodbServer, proxy: FaultProxy): Promise<Operation[]> {
  if (proxy.closedByClient.length === 0) return [];
  const reply = await member.command({ currentOp: 1, client: { $in: proxy.closedByClient } }, "admin");
  return reply["inprog"] as Operation[];
}
