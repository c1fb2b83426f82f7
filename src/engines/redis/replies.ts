/** Decodes the replies and wake-ups of the scripts. */
import type { Client, QueueEntry } from "../../core/contract/engine.ts";
import type { LossReason } from "../../runtime/errors.ts";
import type { Answer, StoreEvents } from "../../core/contract/lease-store.ts";
import { NO_LIMIT } from "./arguments.ts";

const ENDINGS: Record<string, LossReason> = { x: "expired", s: "stolen", e: "evicted" };

/** Decodes a request's state: a token (a string with the driver's `stringNumbers`) or a status letter with details. */
export function toAnswer(reply: unknown, ttlMs: number, pendingTtlMs: number): Answer {
  if (typeof reply === "number") return { state: "held", token: BigInt(reply), ttlMs };
  const text = String(reply);
  if (text.startsWith("p") || text.startsWith("b")) {
    const [state, client] = split(text);
    const holder = client === undefined ? undefined : clientOf(client);
    if (state === "b") return { state: "busy", holder };
    return { state: "pending", ttlMs: pendingTtlMs, recheckMs: Number(state.slice(1)), holder };
  }
  const reason = ENDINGS[text];
  if (reason !== undefined) return { state: "gone", reason };
  return { state: "held", token: BigInt(text), ttlMs };
}

/** At the first space. */
function split(text: string): [string, string?] {
  const space = text.indexOf(" ");
  return space < 0 ? [text] : [text.slice(0, space), text.slice(space + 1)];
}

function clientOf(description: string): Client {
  const [clientId, host, pid] = JSON.parse(description) as [string, string, number];
  return { clientId, host, pid };
}

/** Dispatches a wake-up from pub/sub or a script's reply. scripts/queue/wakeups.lua gives the format. */
export function passOnWakeup(text: string, events: StoreEvents): void {
  if (text.startsWith("c")) {
    events.check(text.slice(1));
    return;
  }
  const space = text.indexOf(" ");
  if (!/^g\d+$/.test(text.slice(0, Math.max(space, 0)))) return; // not a wake-up
  events.granted(text.slice(space + 1), BigInt(text.slice(1, space)));
}

/** The first `count` entries of a reply; a single value answers all. Passes on the wake-ups that follow the answers. */
export function readAnswers(reply: unknown, count: number, events: StoreEvents): readonly unknown[] {
  if (!Array.isArray(reply)) return Array<unknown>(count).fill(reply);
  for (let n = count; n < reply.length; n++) passOnWakeup(String(reply[n]), events);
  return reply.slice(0, count);
}

type Description = [
  clientId: string,
  host: string,
  pid: number,
  value?: string | null,
  weighted?: [weight: number, permits: number],
];

const FIELDS_PER_REQUEST = 5;

/** The requests of a queue, from the answer of inspect.lua. */
export function toQueue(fields: readonly unknown[]): QueueEntry[] {
  return Array.from({ length: fields.length / FIELDS_PER_REQUEST }, (_, n) =>
    toEntry(fields.slice(FIELDS_PER_REQUEST * n, FIELDS_PER_REQUEST * (n + 1)).map(String)),
  );
}

function toEntry(fields: readonly string[]): QueueEntry {
  const [token = "0", limit = "0", sinceMicros = "0", remainingMs = "0", channelAndClient = ""] = fields;
  const description = channelAndClient.slice(channelAndClient.indexOf(" ") + 1);
  const [clientId, host, pid, value, weighted] = JSON.parse(description) as Description;
  return {
    mode: limit === "0" ? "exclusive" : "shared",
    limit: limit === "0" ? 1 : Number(limit) >= NO_LIMIT ? Infinity : Number(limit),
    token: token === "0" ? null : BigInt(token),
    client: { clientId, host, pid },
    sinceMs: Number(sinceMicros) / 1000,
    remainingMs: Number(remainingMs),
    isReleased: channelAndClient.startsWith(" "),
    ...(typeof value === "string" ? { value } : {}),
    ...(weighted && { weight: weighted[0], limit: weighted[1] }),
  };
}
