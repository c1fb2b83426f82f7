/**
 * Data that is packed into other fields, so that engines store it without knowing of it. These are stored formats.
 *
 * - The label of a job's schedule marker is `LENGTH`, `LENGTH@ZONE` or `LENGTH#RUNKEY`. Clients reject any other.
 * - The `value` of a request in a batch of a set is `holdfast:set:BATCH_ID:["NAME",…]`, with the earlier names of that
 *   batch.
 * - The `value` of a nested request is `holdfast:wait:ID:POLICY:["NAME","TOKEN",…]`, with the locks that its caller
 *   holds. POLICY is `r` if the request may be rejected to end a deadlock, and `w` otherwise.
 */
import { parseJson } from "../../runtime/json.ts";
import { nestedId } from "../contract/client-label.ts";
import type { Client } from "../contract/engine.ts";
import { MAX_VALUE_BYTES, nameProblem } from "../contract/name.ts";

export { type EnclosingLock, enclosingOf, labelled, type LabelledClient, withLabel } from "../contract/client-label.ts";

const BATCH_VALUE = /^(holdfast:set:[\w-]+:)(\[.*\])$/s;
const WAIT_VALUE = /^holdfast:wait:([\w.-]+):([a-z]):(\[.*\])$/s;
/**
 * Stores omit a holder from timeout errors if its client and value exceed 400 bytes. The rest is for the pid and field
 * names.
 */
const SHORT_CLIENT_AND_VALUE_BYTES = 330;
/** Left for the token and for the id of a wait, when the name of an enclosing lock is stored. */
const RESERVED_BYTES = 64;

export interface PackedSchedule {
  readonly length: number | "month";
  readonly timeZone?: string | undefined;
  readonly runKey?: string | undefined;
}

export function packSchedule({ length, timeZone, runKey }: PackedSchedule): string {
  return `${length}${timeZone === undefined ? "" : `@${timeZone}`}${runKey === undefined ? "" : `#${runKey}`}`;
}

/** The result is not validated. */
export function unpackSchedule(label: string): PackedSchedule {
  const [, length, timeZone, runKey] = /^(\w+)(?:@(.+)|#(.+))?$/s.exec(label) ?? [];
  return { length: length === "month" ? length : Number(length), timeZone, runKey };
}

export function packBatch(batchId: string, earlierNames: readonly string[]): string {
  return `holdfast:set:${batchId}:${JSON.stringify(earlierNames)}`;
}

/** Returns undefined for any other value. `prefix` starts the value of every request in the same batch. */
export function unpackBatch(
  value: string = "",
): { readonly prefix: string; readonly earlierNames: string[] } | undefined {
  const [, prefix, list = ""] = BATCH_VALUE.exec(value) ?? [];
  return prefix === undefined ? undefined : { prefix, earlierNames: parseList(list).filter(isName) };
}

/** A lock that is held. */
export interface HeldName {
  readonly name: string;
  readonly token: bigint;
}

export interface PackedWait {
  readonly id: string;
  readonly mayReject: boolean;
  readonly holds: readonly HeldName[];
}

/** The longest value, as JSON, with which a holder is still named in the timeout errors of other clients. */
export function shortValueBytes({ clientId, host }: Client): number {
  return SHORT_CLIENT_AND_VALUE_BYTES - jsonBytes(clientId) - jsonBytes(host);
}

/** Adds the enclosing lock to `client`. Its name is truncated, even to nothing, if timeout errors could otherwise not name the holder. */
export function withEnclosing(client: Client, { name, token }: HeldName): Client {
  const maxBytes = shortValueBytes(client) - RESERVED_BYTES;
  const enclosing =
    jsonBytes(name) <= maxBytes
      ? { name, token }
      : ({ name: prefixOf(name, maxBytes), token, isTruncated: true } as const);
  return { ...client, clientId: nestedId(client.clientId, enclosing) };
}

/** The whole characters at the start of `text` that fit into `maxBytes` as JSON. */
function prefixOf(text: string, maxBytes: number): string {
  let prefix = "";
  for (const character of text) {
    if (jsonBytes(prefix + character) > maxBytes) break;
    prefix += character;
  }
  return prefix;
}

/**
 * Packs the first `count` holds, as many as fit. `maxBytes` applies to the value as JSON. There is no value if the id
 * does not fit.
 */
export function packWait({ id, mayReject, holds }: PackedWait, maxBytes: number): { value?: string; count: number } {
  const prefix = `holdfast:wait:${id}:${mayReject ? "r" : "w"}:`;
  let room = maxBytes - jsonBytes(`${prefix}[]`);
  if (room < 0) return { count: 0 };
  const pairs: string[] = [];
  for (const { name, token } of holds) {
    const pair = `${JSON.stringify(name)},"${token}"`;
    room -= jsonBytes(pair);
    // A supplement has room for any one name, although escaping it twice can exceed the limit.
    if (room < 0 && (pairs.length > 0 || maxBytes < MAX_VALUE_BYTES)) break;
    pairs.push(pair);
  }
  return { value: `${prefix}[${pairs.join()}]`, count: pairs.length };
}

/** Returns undefined for any other value. */
export function unpackWait(value: string = ""): PackedWait | undefined {
  const [, id, policy, list = ""] = WAIT_VALUE.exec(value) ?? [];
  if (id === undefined) return undefined;
  const fields = parseList(list);
  const holds = fields.flatMap((name, index) => {
    const token = fields[index + 1];
    const isHold = index % 2 === 0 && isName(name) && typeof token === "string" && /^\d{1,19}$/.test(token);
    return isHold ? [{ name, token: BigInt(token) }] : [];
  });
  return { id, mayReject: policy === "r", holds };
}

/** An election can publish any string, including one that resembles packed data. */
function parseList(list: string): unknown[] {
  return (parseJson(list) ?? []) as unknown[];
}

function isName(name: unknown): name is string {
  return typeof name === "string" && nameProblem(name) === undefined;
}

function jsonBytes(text: string): number {
  return Buffer.byteLength(JSON.stringify(text));
}
