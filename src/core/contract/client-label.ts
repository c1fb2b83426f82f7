/** A client's label is stored in `Client.host`, which is `HOST` or `HOST<tab>LABEL`. This is a stored format. */
import type { LockHolder } from "../../runtime/errors.ts";
import type { Client } from "./engine.ts";

const SEPARATOR = "\t";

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
