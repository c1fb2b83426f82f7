/** Deletes unused names, one page of the table at a time. */
import type { Commands } from "./commands.ts";
import type { Result } from "./mysql2.ts";
import type { Queues } from "./queues.ts";
import { bytes, micros, rowsOf, text } from "./replies.ts";
import type { Session } from "./session.ts";
import { packet, type Packet } from "./statements.ts";

const PAGE = 1_000;
/** Bounds the cost of choosing a random page. */
const MAX_SAMPLED_NAMES = 50_000;
/**
 * Dead queues are removed one name at a time, which counts as a use of the name. Later sweeps remove the remaining
 * queues, and delete the names after `rememberMs`.
 */
const MAX_DEAD_QUEUES = 250;
/** Removing a dead queue has priority over new requests, so the sweep queues only this many removals at a time. */
const DEAD_QUEUES_AT_ONCE = 16;
const NO_RETRY = { skipsOnConflict: true };

interface Tools {
  readonly commands: Commands;
  readonly queues: Queues;
}

/** Sweeps the names after `after`. Resolves to the last name examined, or null at the end of the table. */
export async function sweepPage(tools: Tools, rememberMs: number, after: string): Promise<string | null> {
  return await deleteUnused(
    tools,
    rememberMs,
    await tools.commands.send(() => findUnused(rememberMs, after), NO_RETRY),
  );
}

function findUnused(rememberMs: number, after: string): Packet {
  return packet("find-unused", { after: bytes(after), page: PAGE, remember_us: micros(rememberMs) });
}

async function deleteUnused(
  { commands, queues }: Tools,
  rememberMs: number,
  results: readonly Result[],
): Promise<string | null> {
  const remember_us = micros(rememberMs);
  const unused = rowsOf(results, "unused").map((row) => row["name"] as Uint8Array);
  if (unused.length > 0) await commands.run("delete-unused", { names: unused, remember_us }, NO_RETRY);
  const expired = rowsOf(results, "expired").slice(0, MAX_DEAD_QUEUES).values();
  // The loops share the iterator, so a locked row holds up and ends only one of them.
  const removeQueues = async (): Promise<void> => {
    for (const row of expired) await queues.advance(text(row["name"]));
  };
  await Promise.allSettled(Array.from({ length: DEAD_QUEUES_AT_ONCE }, removeQueues));
  if (rowsOf(results, "loss").length > 0) await commands.run("delete-losses", { page: 10 * PAGE }, NO_RETRY);
  const [page] = rowsOf(results, "page");
  return Number(page?.["names"]) === PAGE ? text(page?.["last"]) : null;
}

/** Examines the first page while the store opens. Resolves to nothing if the tables are not ready. */
export async function readFirstPage(session: Session, rememberMs: number): Promise<readonly Result[]> {
  return [await session.query(findUnused(rememberMs, "").sql).catch(() => [])];
}

/** The share of a client that has just connected: the first page and, in a larger table, a random one. */
export async function sweepOnOpen(tools: Tools, rememberMs: number, firstPage: readonly Result[]): Promise<void> {
  if ((await deleteUnused(tools, rememberMs, firstPage)) === null) return;
  const [row] = rowsOf(await tools.commands.run("random-name", { page: MAX_SAMPLED_NAMES }, NO_RETRY), "name");
  if (row !== undefined) await sweepPage(tools, rememberMs, text(row["name"]));
}
