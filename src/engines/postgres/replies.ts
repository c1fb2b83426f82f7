/** Converts the JSON that the procedures return. */
import type { Client, QueueEntry } from "../../core/contract/engine.ts";
import type { Answer, Renewal } from "../../core/contract/lease-store.ts";
import type { LossReason } from "../../runtime/errors.ts";

/** `integer` has no infinity, so readers store the largest value. */
export const NO_LIMIT = 2_147_483_647;

export type StateReply =
  | { readonly state: "held"; readonly token: string }
  | { readonly state: "pending"; readonly recheckMs: number | null; readonly holder: string | null }
  | { readonly state: "busy"; readonly holder: string | null }
  | { readonly state: "gone"; readonly reason: LossReason };

export interface PollReply {
  readonly granted: readonly (readonly [requestId: string, token: string])[];
  readonly minHolds: readonly (readonly [hexName: string, end: string])[];
}

export interface QueueRow {
  readonly shared: boolean;
  readonly maxHolders: number;
  readonly token: string | null;
  readonly details: string;
  readonly sinceMs: number;
  readonly remainingMs: number;
  readonly isReleased: boolean;
}

interface Details {
  readonly client: Client;
  readonly value?: string;
  readonly weight?: number;
  readonly permits?: number;
}

export function answerOf(reply: StateReply, { ttlMs, pendingTtlMs }: Renewal): Answer {
  if (reply.state === "held") return { state: "held", token: BigInt(reply.token), ttlMs };
  if (reply.state === "gone") return reply;
  const holder = clientOf(reply.holder);
  return reply.state === "busy"
    ? { state: "busy", holder }
    : { state: "pending", ttlMs: pendingTtlMs, recheckMs: reply.recheckMs, holder };
}

/** `details`: as hexadecimal digits. */
function clientOf(details: string | null): Client | undefined {
  return details === null ? undefined : (JSON.parse(Buffer.from(details, "hex").toString()) as Details).client;
}

export function entryOf(row: QueueRow): QueueEntry {
  const { client, value, weight, permits } = JSON.parse(Buffer.from(row.details, "hex").toString()) as Details;
  return {
    mode: row.shared ? "shared" : "exclusive",
    limit: permits ?? (row.maxHolders === NO_LIMIT ? Infinity : row.maxHolders),
    token: row.token === null ? null : BigInt(row.token),
    client,
    sinceMs: row.sinceMs,
    remainingMs: row.remainingMs,
    isReleased: row.isReleased,
    ...(value === undefined ? {} : { value }),
    ...(weight === undefined ? {} : { weight }),
  };
}
