/**
 * Reads and swaps documents, alone or in batches.
 *
 * A result must be current and durable, and no query proves that. A primary that has been deposed without noticing
 * still serves majority reads from its old data, and a standalone server shows writes that a crash can still undo. A
 * write concern does prove it, but only for a write that changes something. So every call, including a read and a swap
 * that conflicts, stores a new random `lastCall` in its document, and returns the document as that write left it.
 */
import { newRequestId } from "../../core/contract/name.ts";
import type { StoredRecord } from "../../core/record/backend.ts";
import { unlessAborted } from "../../runtime/abort.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { Combiner } from "./combiner.ts";
import type { Connection } from "./connection.ts";
import { checkServer, findRecords, RECORDS } from "./schema.ts";

const MAX_IN_FLIGHT = 8;
/** A batch can exceed it by one record, and still stays far below the 16 MB of a command. */
const MAX_BATCH_BYTES = 500_000;

export interface Swap {
  readonly expected: string | null;
  readonly fields: {
    readonly version: string;
    readonly body: string;
    readonly isFree: boolean;
    readonly expiresAt: Date;
  };
}

export interface Outcome {
  readonly record: StoredRecord;
  /** The document was written more than once, so a swap may have succeeded even if `record` has another version. */
  readonly isRepeated: boolean;
}

interface Call {
  readonly key: string;
  /** Undefined for a read. */
  readonly swap: Swap | undefined;
  readonly signal: AbortSignal | undefined;
  readonly outcome: PromiseWithResolvers<Outcome>;
  /** How many statements on its key the commands that carried it have contained. */
  statements: number;
}

interface Document {
  readonly _id: string;
  readonly version?: string;
  readonly body?: string;
  readonly lastCallAt: Date;
}

interface WriteReply {
  /** From `findAndModify`. */
  readonly value?: Document | null;
  /** From `update`, if a statement has failed. */
  readonly writeErrors?: unknown;
  /** A standalone server never sends it. */
  readonly operationTime?: unknown;
}

export class Documents {
  readonly #connection: Connection;
  readonly #calls: Combiner<Call>;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#calls = new Combiner({
      maxInFlight: () => Math.min(MAX_IN_FLIGHT, connection.share?.maxCommands ?? Infinity),
      maxBytes: MAX_BATCH_BYTES,
      bytesOf: ({ swap }) => Buffer.byteLength(swap?.fields.body ?? ""),
      send: (calls) => this.#send(calls),
    });
  }

  /** Applies `swap`, if there is one and its condition holds, and returns the record. */
  async modify(key: string, swap: Swap | undefined, signal: AbortSignal | undefined): Promise<Outcome> {
    const call: Call = { key, swap, signal, outcome: Promise.withResolvers(), statements: 0 };
    this.#calls.add(call);
    try {
      return await unlessAborted(call.outcome.promise, signal);
    } finally {
      this.#calls.remove(call);
    }
  }

  async #send(given: readonly Call[]): Promise<void> {
    const calls = given.filter(({ signal }) => !signal?.aborted);
    const [first] = calls;
    if (first === undefined) return;
    try {
      const documents = await (calls.length === 1 ? this.#modifyOne(first) : this.#modifyMany(calls));
      const sentBodies = new Map(calls.map(({ swap }) => [swap?.fields.version, swap?.fields.body]));
      for (const { key, outcome, statements } of calls) {
        const document = documents.get(key);
        if (document === undefined) continue;
        const body = document.body ?? sentBodies.get(document.version) ?? null;
        const record = { version: document.version ?? null, body, nowMs: document.lastCallAt.getTime() };
        outcome.resolve({ record, isRepeated: statements > 1 });
      }
      // Calls without a result are repeated in smaller batches, and finally alone, which always gives a result. A swap
      // cannot take effect twice, because its first success replaces the version that it expects.
      const unresolved = calls.filter(({ key }) => !documents.has(key));
      const parts = Map.groupBy(unresolved, (_, index) => index % MAX_IN_FLIGHT);
      await Promise.all(Array.from(parts.values(), (part) => this.#send(part)));
    } catch (error) {
      for (const { outcome } of calls) outcome.reject(error);
    }
  }

  async #modifyOne(call: Call): Promise<Map<string, Document>> {
    const { reply } = await this.#write([call], (callId) => ({
      findAndModify: RECORDS,
      query: { _id: call.key },
      update: pipeline(call.swap, callId),
      upsert: true,
      new: true,
      fields: projection([call]),
    }));
    if (!reply.value) throw new EngineUnavailableError("MongoDB returned no document for an upsert");
    return new Map([[call.key, reply.value]]);
  }

  /**
   * `update` returns no documents, so a query follows it. The query proves nothing by itself, but a document that still
   * has the update's id in `lastCall` is the one that `findAndModify` would have returned:
   *
   * 1. Only the acknowledged attempt used that id. An earlier attempt that arrives late has another one.
   * 2. Every write of every client replaces `lastCall`, so nothing has changed the document since that attempt.
   * 3. The write concern covers all of the attempt's statements, so that state was current and is durable, whichever
   *    server has answered the query. Calls on the same key all get the state after the last of their statements.
   *
   * The result omits the other documents, and those that do not fit into a reply of 16 MB. Finding a swap's own version
   * would not suffice: `lastCallAt` could then be the start of another client's command, which can precede this call.
   */
  async #modifyMany(calls: readonly Call[]): Promise<Map<string, Document>> {
    const { reply, lastCall } = await this.#write(calls, (callId) => ({
      update: RECORDS,
      updates: calls.map(({ key, swap }) => ({ q: { _id: key }, u: pipeline(swap, callId), upsert: true })),
      ordered: false,
    }));
    // Only a complete success is trusted. The call that caused the error receives it when it is repeated alone.
    if (reply.writeErrors !== undefined) return new Map();
    const filter = { _id: { $in: calls.map(({ key }) => key) }, lastCall };
    const query = { filter, projection: projection(calls), limit: calls.length };
    const documents = await findRecords<Document>(this.#connection, query, signalOf(calls));
    return new Map(documents.map((document) => [document["_id"], document]));
  }

  /** Rejects unless the write is durable. `lastCall` is the id of the attempt that was acknowledged. */
  async #write(
    calls: readonly Call[],
    command: (callId: string) => object,
  ): Promise<{ reply: WriteReply; lastCall: string }> {
    const connection = this.#connection;
    const wasReplicated = connection.isReplicated;
    let lastCall = "";
    const attempt = (wtimeout: number): object => {
      lastCall = newRequestId(connection.options.clock);
      for (const sameKey of Map.groupBy(calls, ({ key }) => key).values())
        for (const call of sameKey) call.statements += sameKey.length;
      // A standalone server acknowledges "majority" without waiting for its journal. `wtimeout` is for clients with
      // `timeoutMS`, whose driver overwrites `maxTimeMS`.
      const writeConcern = wasReplicated ? { w: "majority", j: true, wtimeout } : { w: 1, j: true };
      return { ...command(lastCall), writeConcern };
    };
    const reply = await connection.run<WriteReply>(attempt, { signal: signalOf(calls) });
    if (wasReplicated !== (reply.operationTime !== undefined)) {
      await checkServer(connection);
      if (connection.isReplicated !== wasReplicated)
        throw new EngineUnavailableError("MongoDB has changed between a standalone server and a replica set");
    }
    return { reply, lastCall };
  }
}

function pipeline(swap: Swap | undefined, callId: string): object[] {
  // Reading a missing record leaves a document without a version, which the TTL index deletes.
  const expiresAt = { $ifNull: ["$expiresAt", "$$NOW"] };
  const stamp = { $set: { lastCall: { $literal: callId }, lastCallAt: "$$NOW", expiresAt } };
  if (swap === undefined) return [stamp];
  const isExpected = { $eq: [{ $ifNull: ["$version", null] }, { $literal: swap.expected }] };
  const swapped = { $mergeObjects: ["$$ROOT", { $literal: swap.fields }] };
  return [{ $replaceWith: { $cond: [isExpected, swapped, "$$ROOT"] } }, stamp];
}

/** Omits the bodies that `calls` have just sent. */
function projection(calls: readonly Call[]): object {
  const versions = calls.flatMap(({ swap }) => swap?.fields.version ?? []);
  const isOurs = { $in: ["$version", { $literal: versions }] };
  return { version: 1, lastCallAt: 1, body: { $cond: [isOurs, "$$REMOVE", "$body"] } };
}

/** A command is worth retrying while one of its callers still waits. */
function signalOf(calls: readonly Call[]): Pick<AbortSignal, "aborted"> {
  return {
    get aborted() {
      return calls.every(({ signal }) => signal?.aborted);
    },
  };
}
