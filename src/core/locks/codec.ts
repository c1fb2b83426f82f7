/**
 * Data that is packed into other fields, so that engines store it without knowing of it. These are stored formats.
 *
 * - `Client.host` is `HOST`, or `HOST<tab>LABEL`.
 * - The label of a job's schedule marker is `LENGTH`, `LENGTH@ZONE` or `LENGTH#RUNKEY`. Older clients reject any other.
 * - The `value` of a request in a batch of a set is `holdfast:set:BATCH_ID:["NAME",…]`, with the earlier names of that batch.
 */
import type { Client } from "../contract/engine.ts";
import type { LockHolder } from "../../runtime/errors.ts";
import { nameProblem } from "../contract/name.ts";

const SEPARATOR = "\t";
const BATCH_VALUE = /^(holdfast:set:[\w-]+:)(\[.*\])$/s;

/** A holder or waiter, as reported by `query()` and `leader()`. */
export interface LabelledClient extends LockHolder {
  /** Identifies the lock manager. */
  readonly clientId: string;
}

/** Replaces the label of `client`, unless `label` is undefined. */
export function withLabel(client: Client, label: string | undefined): Client {
  if (label === undefined) return client;
  const [host = ""] = client.host.split(SEPARATOR);
  return { ...client, host: host + SEPARATOR + label };
}

export function labelled({ clientId, host: text, pid }: Client): LabelledClient {
  const [host = "", ...label] = text.split(SEPARATOR);
  return { clientId, host, pid, label: label.length === 0 ? `${host}:${pid}` : label.join(SEPARATOR) };
}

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
  if (prefix === undefined) return undefined;
  // An election can publish any string, including one that resembles a batch.
  try {
    const names = JSON.parse(list) as unknown[];
    return {
      prefix,
      earlierNames: names.filter((name): name is string => typeof name === "string" && nameProblem(name) === undefined),
    };
  } catch {
    return { prefix, earlierNames: [] };
  }
}
