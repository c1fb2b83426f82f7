/**
 * Markers for engines with minimum holds: a marker is a released lock that its minimum hold keeps. No new stored
 * format.
 */
import { ConfigError, EngineUnavailableError, NotSupportedError } from "../../runtime/errors.ts";
import { MAX_LABEL_LENGTH } from "../../core/contract/client.ts";
import type { Client, Engine, Queue } from "../../core/contract/engine.ts";
import type { Marker, Markers } from "../../core/contract/markers.ts";
import { valueProblem } from "../../core/contract/name.ts";
import { labelled, withLabel } from "../../core/locks/codec.ts";

/** Only covers the time between the grant and the release. */
const LEASE_MS = 30_000;

type Hold = Queue[number] & { readonly token: bigint };

/** Whether the store confirms that the caller still holds the lock that serializes its writes. */
type ConfirmLock = () => Promise<boolean>;

export function markersOf(engine: Engine, confirmLock: ConfirmLock = async () => false): Markers {
  if (engine.markers !== undefined) return engine.markers;
  if (engine.traits.minHold) return new HoldMarkers(engine, confirmLock);
  throw new NotSupportedError(`the ${engine.traits.engine} engine does not support scheduled jobs`);
}

class HoldMarkers implements Markers {
  readonly #engine: Engine;
  readonly #confirmLock: ConfirmLock;

  constructor(engine: Engine, confirmLock: ConfirmLock) {
    this.#engine = engine;
    this.#confirmLock = confirmLock;
  }

  async set(name: string, minHoldMs: number, client: Client): Promise<void> {
    const lease = { ttlMs: LEASE_MS, graceMs: 0, minHoldMs };
    // A request has little room for its client, so a label that carries data is stored as the published value.
    const { label, host } = labelled(client);
    const value = label.length > MAX_LABEL_LENGTH && client.host !== host ? label : undefined;
    if (value !== undefined && valueProblem(value) !== undefined)
      throw new ConfigError("the job's record is too large");
    const spec = {
      name,
      client: value === undefined ? client : { ...client, host },
      value,
      ...lease,
      mode: "exclusive",
      limit: 1,
      wait: false,
      steal: false,
      isInner: true,
    } as const;
    const grant = await this.#engine.request(spec);
    if (grant !== null) return await grant.release();
    if (!(await this.#keepsExisting(name)))
      throw new EngineUnavailableError("the store did not accept the job's record");
  }

  async get(name: string): Promise<Marker | null> {
    const hold = await this.#holdOf(name);
    return hold === undefined ? null : { client: withLabel(hold.client, hold.value), sinceMs: hold.sinceMs };
  }

  async delete(name: string): Promise<void> {
    for (const { token } of await this.#engine.inspect(name)) {
      if (token !== null) await this.#engine.evict(name, token, 0);
    }
  }

  /**
   * Whether the marker that has refused a write will stay. It can come from a request that has failed, which its engine
   * withdraws in the background, so the lock's holder evicts it and writes another.
   */
  async #keepsExisting(name: string): Promise<boolean> {
    const hold = await this.#holdOf(name);
    if (hold === undefined) return false;
    // The confirmation follows the read, and so proves that the marker is not a successor's.
    if (!(await this.#confirmLock())) return hold.isReleased !== false;
    await this.#engine.evict(name, hold.token, 0);
    return false;
  }

  async #holdOf(name: string): Promise<Hold | undefined> {
    return (await this.#engine.inspect(name)).find((entry): entry is Hold => entry.token !== null);
  }
}
