/** Records as MongoDB documents. */
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { enforce, type Finding, refuseUnsafe } from "../../core/diagnostics/finding.ts";
import type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "../../core/record/backend.ts";
import { Connection } from "./connection.ts";
import { Documents } from "./documents.ts";
import { judgeDriver } from "./driver.ts";
import type { ResolvedOptions } from "./options.ts";
import { INDEPENDENT_SERVERS, listsAnotherSet } from "./other-servers.ts";
import { checkCollation, checkServer, createCollections, findRecords, type Hello, judgeRouter } from "./schema.ts";
import { Wakeups } from "./wakeups.ts";

const PAGE_SIZE = 1_000;
/** A host of the URL that is down must not hold up `connect` for long. */
const SEED_TIMEOUTS = { connectTimeoutMs: 1_000, commandTimeoutMs: 1_000 };

export class MongodbBackend implements RecordBackend {
  readonly maxBytes: number = 1_000_000;
  readonly clockStepMs: number = 1;
  readonly concurrency: number = 128;
  watch: RecordBackend["watch"];
  readonly accepted: RecordBackend["accepted"];
  readonly #connection: Connection;
  readonly #documents: Documents;
  readonly #wakeups: Wakeups;
  readonly #triggerPollMs: number | undefined;

  constructor(options: ResolvedOptions) {
    this.accepted = options.accepted;
    this.#triggerPollMs = options.triggerPollMs;
    this.#connection = new Connection(options);
    this.#documents = new Documents(this.#connection);
    this.#wakeups = new Wakeups(this.#connection);
  }

  get traits(): RecordBackend["traits"] {
    const traits = { engine: "mongodb", survivesRestart: true, survivesFailover: this.#connection.isReplicated };
    return withTriggerPoll(traits, this.#triggerPollMs);
  }

  async open(connectionId: string, abandoned?: AbortSignal): Promise<void> {
    this.#connection.disconnectOn(abandoned);
    abandoned?.addEventListener("abort", () => void this.#wakeups.close());
    const hello = await checkServer(this.#connection);
    await this.#refuseOtherSet(hello);
    for (const risk of await this.prepare(connectionId, hello)) {
      // An old driver cannot admit a second holder.
      if (risk.subject === "driver") enforce([risk], this.accepted);
      else refuseUnsafe([risk], this.accepted);
    }
  }

  /** The usual URL lists only members, and then needs no further connection. */
  async #refuseOtherSet(hello: Hello): Promise<void> {
    const { client } = await this.#connection.db();
    if (await listsAnotherSet(client, hello, { ...this.#connection.options, ...SEED_TIMEOUTS }))
      refuseUnsafe([INDEPENDENT_SERVERS], this.accepted);
  }

  /** The part of `open` that the doctor shares. Returns the risks of this deployment. */
  async prepare(connectionId: string, hello: Hello): Promise<Finding[]> {
    await createCollections(this.#connection);
    const collation = await checkCollation(this.#connection);
    const { client } = await this.#connection.db();
    if (this.#wakeups.reserve(client)) this.watch = (key, changed) => this.#wakeups.watch(connectionId, key, changed);
    return [...judgeDriver(client), ...judgeRouter(hello), ...collation];
  }

  async read(key: string, signal?: AbortSignal): Promise<StoredRecord> {
    return (await this.#documents.modify(key, undefined, signal)).record;
  }

  async swap(key: string, expected: string | null, change: RecordChange, signal?: AbortSignal): Promise<SwapResult> {
    const { body, isFree, expiresAtMs, wake } = change;
    const version = newRequestId(this.#connection.options.clock);
    const fields = { version, body, isFree, expiresAt: new Date(expiresAtMs) };
    try {
      const { record, isRepeated } = await this.#documents.modify(key, { expected, fields }, signal);
      if (record.version !== version) {
        // The write may have succeeded before another client replaced it.
        if (isRepeated) await this.#wakeups.send(wake, key);
        return { ok: false, current: record, nowMs: record.nowMs };
      }
      // Awaited, because a process may exit as soon as it has released its lock.
      await this.#wakeups.send(wake, key, { version, body });
      return { ok: true, version, nowMs: record.nowMs };
    } catch (error) {
      // The write may have succeeded, and its retry would then find nobody to wake.
      void this.#wakeups.send(wake, key);
      throw error;
    }
  }

  async *list(prefix: string): AsyncIterable<string> {
    await this.read("probe"); // fails on a deposed primary
    for (let from: object = { $gte: prefix }; ;) {
      const page = await findRecords<{ _id: string }>(this.#connection, {
        filter: { isFree: false, _id: from },
        projection: { _id: 1 },
        sort: { _id: 1 },
        limit: PAGE_SIZE,
      });
      const keys = page.map(({ _id }) => _id).filter((key) => key.startsWith(prefix));
      yield* keys;
      if (keys.length < PAGE_SIZE) return;
      from = { $gt: keys.at(-1) };
    }
  }

  readonly peekVersions = async (keys: readonly string[], signal?: AbortSignal): Promise<(string | null)[]> => {
    const query = { filter: { _id: { $in: keys } }, projection: { version: 1 }, limit: keys.length };
    const documents = await findRecords<{ _id: string; version?: string }>(this.#connection, query, signal);
    const versions = new Map(documents.map(({ _id, version }) => [_id, version]));
    return keys.map((key) => versions.get(key) ?? null);
  };

  async close(): Promise<void> {
    await this.#wakeups.close();
    await this.#connection.close();
  }

  readonly diagnose = async (): Promise<readonly Finding[]> => {
    const backend = new MongodbBackend(this.#connection.options);
    const findings = await (await import("./doctor/index.ts")).diagnose(backend, backend.#connection);
    await backend.close();
    return findings;
  };
}
