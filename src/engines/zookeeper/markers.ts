/**
 * The records of scheduled jobs. TTL nodes are disabled by default, so a marker is two persistent nodes that are always
 * created and deleted in one transaction:
 *
 * - `~markers/NAME` contains the record;
 * - `~expiry/HOUR/EXPIRY.ID.NAME` lets clients find expired markers without reading the others. Its unique name also
 *   keeps a delayed cleanup from deleting a newer marker, which a version check cannot: a recreated node has version 0
 *   again.
 */
import type { TransactionRequest } from "../../clients/zookeeper/index.ts";
import type { Client } from "../../core/contract/client.ts";
import type { Marker, Markers } from "../../core/contract/markers.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { hasCode, ignore, maybeApplied } from "./errors.ts";
import { childPath, encodeName } from "./lock-path.ts";
import { parseClient } from "./request.ts";
import type { LockSession } from "./lock-session.ts";

const HOUR_MS = 3_600_000;
const MAX_ATTEMPTS = 10;
/** The cleanup that one `set` performs. */
const SWEEP_HOURS = 8;
const SWEEP_MARKERS_PER_HOUR = 128;
/** The data of a record: the name of its entry in `~expiry`, a space, and the client as JSON. */
const RECORD = /^(\d+\.[\w-]+\.[\w%-]+) (.*)$/s;

export class MarkerNodes implements Markers {
  readonly #session: LockSession;
  readonly #records: string;
  readonly #index: string;

  constructor(session: LockSession) {
    this.#session = session;
    this.#records = childPath(session.root, "~markers");
    this.#index = childPath(session.root, "~expiry");
  }

  async set(name: string, ttlMs: number, client: Client): Promise<void> {
    const { zk, acl, clock } = this.#session;
    await retryConflicts(this.#session, async () => {
      const [previous, nowMs] = await Promise.all([this.#read(name), this.#serverTimeMs()]);
      const entry = `${Math.ceil(nowMs + ttlMs)}.${newRequestId(clock)}.${encodeName(name)}`;
      const { hour, indexed, record } = this.#paths(entry);
      await Promise.all([this.#ensure(this.#index), this.#ensure(hour)]);
      await zk.multi([
        ...(previous === undefined ? [] : this.#removal(previous.entry)),
        { kind: "create", path: indexed, acl },
        { kind: "create", path: record, data: `${entry} ${JSON.stringify(client)}`, acl },
      ]);
      // Awaited because a cron job exits right afterwards. The next client makes up for a failure.
      await this.#sweep(nowMs).catch(() => {});
    });
  }

  get(name: string): Promise<Marker | null> {
    return retryConflicts(this.#session, async () => {
      const found = await this.#read(name);
      if (found === undefined) return null;
      const expiresMs = expiryOf(found.entry);
      // The local clock only decides whether to read the server's clock, which a read-only account cannot do.
      if (this.#session.clock.wallMs() <= expiresMs) return found.marker;
      const nowMs = await this.#serverTimeMs().catch(ignore("NO_AUTH"));
      return nowMs !== undefined && nowMs > expiresMs ? null : found.marker;
    });
  }

  delete(name: string): Promise<void> {
    return retryConflicts(this.#session, async () => {
      const found = await this.#read(name);
      if (found !== undefined) await this.#session.zk.multi(this.#removal(found.entry));
    });
  }

  async #read(name: string): Promise<{ entry: string; marker: Marker } | undefined> {
    const { zk } = this.#session;
    const path = `${this.#records}/${encodeName(name)}`;
    const node = await zk.getData(path).catch(ignore("NO_NODE"));
    if (node === undefined) return undefined;
    const [, entry, client = ""] = RECORD.exec(node.data.toString()) ?? [];
    if (entry === undefined)
      throw new ConfigError(`${path} has an unknown format. Upgrade Holdfast or delete the node.`);
    return { entry, marker: { client: parseClient(client), sinceMs: node.stat.ctimeMs } };
  }

  /** ZooKeeper reveals its clock only in the timestamp of a write. */
  async #serverTimeMs(): Promise<number> {
    const { zk, acl } = this.#session;
    const stat = await zk.setData(this.#records, "").catch(ignore("NO_NODE"));
    return (stat ?? (await zk.create(this.#records, "", { acl })).stat).mtimeMs;
  }

  async #sweep(nowMs: number): Promise<void> {
    const { zk } = this.#session;
    const hours = (await zk.getChildren(this.#index)).children.map(Number).filter((hour) => hour <= hourOf(nowMs));
    const sweeps = hours.slice(0, SWEEP_HOURS).map(async (hour) => {
      const path = `${this.#index}/${hour}`;
      const expired = (await zk.getChildren(path)).children.filter((entry) => expiryOf(entry) < nowMs);
      await Promise.allSettled(expired.slice(0, SWEEP_MARKERS_PER_HOUR).map((entry) => this.#removeExpired(entry)));
      if (hour < hourOf(nowMs)) await zk.delete(path);
    });
    await Promise.allSettled(sweeps);
  }

  async #removeExpired(entry: string): Promise<void> {
    const { zk } = this.#session;
    const { indexed, record } = this.#paths(entry);
    const node = await zk.getData(record).catch(ignore("NO_NODE"));
    // An operator may have deleted the record manually, and the job may have written another one since.
    if (node?.data.toString().startsWith(`${entry} `)) await zk.multi(this.#removal(entry));
    else await zk.delete(indexed);
  }

  async #ensure(path: string): Promise<void> {
    const { zk, acl } = this.#session;
    await zk.create(path, "", { acl }).catch(ignore("NODE_EXISTS"));
  }

  #removal(entry: string): TransactionRequest[] {
    const { indexed, record } = this.#paths(entry);
    return [indexed, record].map((path) => ({ kind: "delete", path }));
  }

  #paths(entry: string): { hour: string; indexed: string; record: string } {
    const hour = `${this.#index}/${hourOf(expiryOf(entry))}`;
    return { hour, indexed: `${hour}/${entry}`, record: `${this.#records}/${entry.split(".")[2]}` };
  }
}

function expiryOf(entry: string): number {
  return Number.parseInt(entry, 10);
}

function hourOf(ms: number): number {
  return Math.floor(ms / HOUR_MS);
}

/** Starts over after a lost reply or a concurrent change. */
async function retryConflicts<T>(session: LockSession, work: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      const isConflict = maybeApplied(error) || hasCode(error, "NO_NODE") || hasCode(error, "NODE_EXISTS");
      if (!isConflict || attempt === MAX_ATTEMPTS) throw error;
      await session.catchUp();
    }
  }
}
