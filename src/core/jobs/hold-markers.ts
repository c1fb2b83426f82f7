/**
 * Markers for engines with minimum holds: a marker is a released lock that its minimum hold keeps. No new stored
 * format.
 */
import { ConfigError, EngineUnavailableError, NotSupportedError } from "../../runtime/errors.ts";
import { MAX_LABEL_LENGTH } from "../contract/client.ts";
import type { Client, Engine, Queue } from "../contract/engine.ts";
import type { Marker, Markers } from "../contract/markers.ts";
import { valueProblem } from "../contract/name.ts";
import { labelled, withLabel } from "../locks/codec.ts";

/** Only covers the time between the grant and the release. */
const LEASE_MS = 30_000;

type Hold = Queue[number] & { readonly token: bigint };

export function markersOf(engine: Engine): Markers {
  if (engine.markers !== undefined) return engine.markers;
  if (engine.traits.minHold) return new HoldMarkers(engine);
  throw new NotSupportedError(`the ${engine.traits.engine} engine does not support scheduled jobs`);
}

class HoldMarkers implements Markers {
  readonly #engine: Engine;
  /** The names whose request has failed. It may have been granted, and the engine withdraws it in the background. */
  readonly #interrupted = new Set<string>();

  constructor(engine: Engine) {
    this.#engine = engine;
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
    const grant = await this.#engine.request(spec).catch((error: unknown) => {
      this.#interrupted.add(name);
      throw error;
    });
    if (grant !== null) {
      this.#interrupted.delete(name);
      return await grant.release();
    }
    if (!(await this.#keepsExisting(name, client)))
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

  /** Whether the marker that has refused a write will stay. Until it is released, its writer may withdraw it. */
  async #keepsExisting(name: string, client: Client): Promise<boolean> {
    const hold = await this.#holdOf(name);
    if (hold === undefined) return false;
    const isOwn = hold.client.clientId === client.clientId && hold.client.pid === client.pid;
    // Another's marker is never replaced: a stale holder that failed halfway would erase its successor's record.
    if (!isOwn) return hold.isReleased !== false;
    if (!this.#interrupted.has(name)) return true;
    await this.#engine.evict(name, hold.token, 0);
    return false;
  }

  async #holdOf(name: string): Promise<Hold | undefined> {
    return (await this.#engine.inspect(name)).find((entry): entry is Hold => entry.token !== null);
  }
}
