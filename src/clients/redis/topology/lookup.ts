/**
 * Reads the topology of a Cluster. An address may have passed to another server, so the Cluster is recognized by the
 * IDs of its nodes. See internals/design/redis.md.
 */
import { waitAtMost, withTimeout } from "../../../runtime/timeouts.ts";
import { type Connection, parseAddress, type SourceSettings } from "../connection.ts";
import { messageOf, RedisOutcomeUnknownError, translate, UnexpectedReplyError } from "../errors.ts";

/** A frozen server accepts the connection and never replies. This many get their turn within one connect timeout. */
export const SERVERS_PER_LOOKUP = 4;
const MAX_SERVERS = 128;
/** After this much silence, the next node is asked as well. */
const NEXT_NODE_MS = 250;
const SHARED_NODE = 4;

interface ClusterNode {
  readonly id: string;
  readonly address: string;
}

/** What one node reports. The first node of a range is its master. */
export type Ranges = readonly {
  readonly first: number;
  readonly last: number;
  readonly nodes: readonly ClusterNode[];
}[];

export interface LookupNodes {
  /** The configured addresses. Only they may introduce a Cluster of which no node is known. */
  readonly seeds: () => readonly string[];
  /** The masters that the user's client knows. */
  readonly hints?: () => readonly string[];
  readonly open: (address: string, atOnce?: boolean) => Connection;
}

interface Asked {
  readonly address: string;
  readonly connection: Connection;
}

export class Lookup {
  /** Why a node that has been reached does not answer yet. */
  delay: string | undefined;
  readonly #nodes: LookupNodes;
  readonly #settings: SourceSettings;
  readonly #connections = new Set<Connection>();
  #known: Ranges = [];
  /** The connection that answered last. It stays open, so that a lookup normally takes one round trip. */
  #kept: Asked | undefined;
  #closed = false;

  constructor(nodes: LookupNodes, settings: SourceSettings) {
    this.#nodes = nodes;
    this.#settings = settings;
  }

  /** Whether a node that reports `ranges` belongs to the Cluster: it lists more than half of the known masters. */
  recognizes(ranges: Ranges): boolean {
    const masters = new Set(this.#known.map(({ nodes }) => nodes[0]?.id));
    return masters.size === 0 || 2 * idsOf(ranges).filter((id) => masters.has(id)).length > masters.size;
  }

  /** Resolves to the first report that is recognized, or else to the one that has most in common with the last. */
  async read(): Promise<Ranges> {
    const [seeds, kept, knownIds] = [this.#nodes.seeds(), this.#kept, new Set(idsOf(this.#known))];
    this.#kept = this.delay = undefined;
    const peers = this.#known.flatMap(({ nodes }) => nodes.map(({ address }) => address));
    const addresses = [...new Set([...(this.#nodes.hints?.() ?? []), ...seeds, ...peers])].slice(0, MAX_SERVERS);
    const opened: Connection[] = [];
    const attempts: Promise<void>[] = [];
    const recognized = Promise.withResolvers<void>();
    let best: (Asked & { readonly ranges: Ranges; readonly score: number }) | undefined;
    let failure: unknown;
    let stillExists = false;
    const ask = async (address: string, reused?: Connection): Promise<void> => {
      const connection = reused ?? this.#nodes.open(address);
      opened.push(connection);
      this.#connections.add(connection);
      const { ranges, isDown } = await this.#ask({ address, connection }, reused !== undefined);
      const shared = idsOf(ranges).filter((id) => knownIds.has(id)).length;
      // A node in a minority partition has a stale map, but it shows that the Cluster still exists.
      if (isDown && shared > 0) stillExists = true;
      if (isDown) throw new Error("the Cluster is down");
      // A shared node counts for more than a configured address, and that for more than an unbroken connection.
      const score = this.recognizes(ranges)
        ? Infinity
        : SHARED_NODE * shared + (reused ? 1 : seeds.includes(address) ? 2 : 0);
      if (score === 0) throw new Error(`${address} belongs to another Cluster`);
      if (score > (best?.score ?? 0)) best = { address, connection, ranges, score };
      if (score === Infinity) recognized.resolve();
    };
    const failed = (error: unknown): void => {
      // A refusal says more than an unreachable server does.
      if (translate(failure, []) instanceof RedisOutcomeUnknownError) failure = error;
    };
    for (const next of [...(kept ? [kept] : []), ...addresses.map((address) => ({ address, connection: undefined }))]) {
      if (this.#closed || best?.score === Infinity) break;
      const attempt = ask(next.address, next.connection).catch(failed);
      attempts.push(attempt);
      await waitAtMost(this.#settings.clock, NEXT_NODE_MS, Promise.race([attempt, recognized.promise]));
    }
    await Promise.race([Promise.all(attempts), recognized.promise]);
    if (stillExists && (best?.score ?? 0) < SHARED_NODE) best = undefined;
    // A concurrent lookup may have finished first.
    this.#kept ??= best;
    for (const connection of opened) {
      if (connection === this.#kept?.connection) continue;
      this.#connections.delete(connection);
      connection.close();
    }
    if (best === undefined) throw failure ?? new RedisOutcomeUnknownError("the connection is closed");
    this.delay = undefined;
    return (this.#known = best.ranges);
  }

  close(): void {
    this.#closed = true;
    for (const connection of this.#connections) connection.close();
  }

  #ask({ address, connection }: Asked, isOpen: boolean): Promise<{ ranges: Ranges; isDown: boolean }> {
    const { clock, connectTimeoutMs } = this.#settings;
    const read = async () => {
      if (!isOpen) await connection.ready((reason) => (this.delay = messageOf(reason)));
      const [ranges, info] = await Promise.all([
        readRanges(connection, address),
        connection.send(["cluster", "info"]).catch(() => ""),
      ]);
      return { ranges, isDown: ranges.length === 0 || String(info).includes("cluster_state:fail") };
    };
    const timeoutMs = Math.ceil(connectTimeoutMs / (this.#known.length === 0 ? 1 : SERVERS_PER_LOOKUP));
    return withTimeout(clock, timeoutMs, read(), () => new Error(`no reply from ${address} within ${timeoutMs} ms`));
  }
}

type Range = [
  first: number | string,
  last: number | string,
  ...nodes: [host: string | null, port: number, id?: string][],
];

export async function readRanges(connection: Pick<Connection, "send">, asked: string): Promise<Ranges> {
  const reply = await connection.send(["cluster", "slots"]);
  const isRange = (range: unknown) => Array.isArray(range) && range.length > 2 && range.slice(2).every(Array.isArray);
  if (!Array.isArray(reply) || !reply.every(isRange)) throw new UnexpectedReplyError();
  return (reply as Range[]).map(([first, last, ...nodes]) => ({
    first: Number(first),
    last: Number(last),
    nodes: nodes.map(([host, port, id]) => {
      // An empty host stands for the one that was asked.
      const address = `${host || parseAddress(asked).host}:${port}`;
      return { id: id ?? address, address };
    }),
  }));
}

function idsOf(ranges: Ranges): string[] {
  return [...new Set(ranges.flatMap(({ nodes }) => nodes.map(({ id }) => id)))];
}
