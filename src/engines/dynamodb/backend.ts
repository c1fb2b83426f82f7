/** Records as the items of a DynamoDB table. */
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { refuseUnsafe } from "../../core/diagnostics/finding.ts";
import type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "../../core/record/backend.ts";
import { outlastThrottling } from "../../core/record/throttling.ts";
import { type Item, Items } from "./items.ts";
import { findItems, judgeKey } from "./key-schema.ts";
import type { ResolvedOptions } from "./options.ts";
import { describeTable, judgeReplication } from "./server-check.ts";
import { type PutOutput, Table } from "./table.ts";

interface Page {
  readonly Items?: readonly Item[];
  readonly LastEvaluatedKey?: object;
}

export class DynamodbBackend implements RecordBackend {
  readonly traits: RecordBackend["traits"];
  /** An item holds 400 KiB, including its key and its other attributes. */
  readonly maxBytes: number = 390 * 1_024;
  /** The limits of one partition, which an item cannot span. Its reads are strongly consistent. */
  readonly throughput: RecordBackend["throughput"] = {
    read: { unitBytes: 4_096, unitsPerSecond: 3_000 },
    write: { unitBytes: 1_024, unitsPerSecond: 1_000 },
  };
  readonly clockStepMs: number = 1_000;
  readonly skewMs: number;
  readonly diagnose: RecordBackend["diagnose"] = async () =>
    (await import("./doctor/index.ts")).diagnose(this.#options);
  readonly accepted: RecordBackend["accepted"];
  readonly #options: ResolvedOptions;
  readonly #table: Table;
  #items: Items;

  constructor(options: ResolvedOptions) {
    const traits = { engine: "dynamodb", survivesRestart: true, survivesFailover: true };
    this.traits = withTriggerPoll(traits, options.triggerPollMs);
    this.accepted = options.accepted;
    this.skewMs = options.maxClockSkewMs;
    this.#options = options;
    this.#table = new Table(options);
    [this.#items] = Items.candidates(options) as [Items];
  }

  /** One read verifies the region, the credentials, the table and its key, without a permission of its own. */
  async open(_connectionId: string, abandoned: AbortSignal = new AbortController().signal): Promise<void> {
    abandoned.addEventListener("abort", () => this.#table.close());
    await this.#table.open();
    // Locks do not depend on DynamoDB's control plane, which has its own permissions, limits and outages.
    const describing = describeTable(this.#table, this.#options.table).catch(() => undefined);
    const { clock, commandTimeoutMs } = this.#options;
    this.#items = await findItems(this.#options, (input) =>
      outlastThrottling(clock, commandTimeoutMs, () => this.#table.send("GetItem", input, abandoned)),
    );
    const facts = await describing;
    refuseUnsafe([judgeKey(this.#options, facts), judgeReplication(facts)], this.accepted);
  }

  async read(key: string, signal: AbortSignal): Promise<StoredRecord> {
    const { output, nowMs } = await this.#table.send<{ Item?: Item }>("GetItem", this.#items.getInput(key), signal);
    return { ...this.#items.recordOf(key, output.Item), nowMs };
  }

  async swap(key: string, expected: string | null, change: RecordChange, signal: AbortSignal): Promise<SwapResult> {
    // A counter would restart when the table's TTL deletes the item.
    const version = newRequestId(this.#options.clock);
    const input = this.#items.putInput(key, expected, version, change);
    const { output, nowMs } = await this.#table.send<PutOutput>("PutItem", input, signal);
    if (output.isConflict !== true) return { ok: true, version, nowMs };
    // The SDK's retry may have conflicted with its own first attempt, which the record engine allows for.
    if (output.Item === undefined || Number.isNaN(nowMs)) return { ok: false };
    return { ok: false, current: this.#items.recordOf(key, output.Item), nowMs };
  }

  /** The filter applies after a page has been read, so an empty page need not be the last. */
  async *list(prefix: string): AsyncIterable<string> {
    let after: object | undefined;
    do {
      const { output } = await this.#table.call<Page>("Scan", {
        ...this.#items.scanInput(prefix),
        ExclusiveStartKey: after,
      });
      yield* this.#items.keysOf(output.Items ?? []);
      after = output.LastEvaluatedKey;
    } while (after !== undefined);
  }

  async close(): Promise<void> {
    this.#table.close();
  }
}
