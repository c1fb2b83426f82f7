/**
 * A label says who holds or waits, for people. It travels in `Client.host`, behind a tab, so that an engine keeps and shows it
 * without knowing of labels.
 */
import type { Client } from "../contract/engine.ts";
import { ConfigError, type LockHolder } from "../../runtime/errors.ts";
import { MAX_LABEL_LENGTH } from "../contract/client.ts";

const SEPARATOR = "\t";

/** A holder or waiter, as reported by `query()` and `leader()`. */
export interface LabelledClient extends LockHolder {
  /** Identifies the lock manager. */
  readonly clientId: string;
}

/** Throws `TypeError` or `ConfigError`. */
export function checkLabel(label: unknown): string | undefined {
  if (label === undefined) return undefined;
  if (typeof label !== "string") throw new TypeError(`label must be a string; received type ${typeof label}`);
  if (label === "" || label.length > MAX_LABEL_LENGTH || !label.isWellFormed()) {
    throw new ConfigError(`label must be a well-formed string of 1 to ${MAX_LABEL_LENGTH} characters`);
  }
  return label;
}

/** In place of the label that it has, if any. */
export function withLabel(client: Client, label: string | undefined): Client {
  if (label === undefined) return client;
  const [host = ""] = client.host.split(SEPARATOR);
  return { ...client, host: host + SEPARATOR + label };
}

export function labelled({ clientId, host: text, pid }: Client): LabelledClient {
  const [host = "", ...label] = text.split(SEPARATOR);
  return { clientId, host, pid, label: label.length === 0 ? `${host}:${pid}` : label.join(SEPARATOR) };
}
