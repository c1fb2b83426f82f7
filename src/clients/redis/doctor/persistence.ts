/** Whether a server keeps acknowledged writes across a crash. */
import { type Clock, sleep } from "../../../runtime/clock.ts";
import type { Command } from "../connection.ts";
import { replyCode } from "../errors.ts";
import { parseInfo, type ServerInfo } from "../info.ts";

export interface Persistence {
  /**
   * "delayed": the append-only file is flushed after the reply. "unknown": INFO or CONFIG is unavailable, or the
   * file may not exist yet.
   */
  readonly level: "durable" | "delayed" | "none" | "unknown";
  /** A description for `doctor`. */
  readonly found: string;
  /** Present if `ENABLE_PERSISTENCE` is not the fix. */
  readonly advice?: string;
}

/** A server that restarts with `appendonly yes` before it has written that file ignores its snapshot. */
export const ENABLE_PERSISTENCE =
  "set appendonly yes and appendfsync always, first with CONFIG SET and then in the configuration file";
/** A hosted service has neither CONFIG nor a configuration file. */
export const WITHOUT_CONFIG: string = `on a hosted service, choose persistence of every write if it is offered; otherwise ${ENABLE_PERSISTENCE}`;
const FIRST_FILE_POLLS = 10;
const POLL_INTERVAL_MS = 100;

/** Waits about a second for a first append-only file. Rejects only if the server does not reply. */
export async function readPersistence(
  initial: ServerInfo,
  send: (command: Command) => Promise<unknown>,
  clock: Clock,
): Promise<Persistence> {
  let info = initial;
  for (let n = 0; n < FIRST_FILE_POLLS && mayBeWritingFirstFile(info); n++) {
    await sleep(clock, POLL_INTERVAL_MS);
    info = parseInfo(String(await send(["info"])));
  }
  const enabled = info.get("aof_enabled");
  if (enabled === undefined)
    return { level: "unknown", found: "unknown: INFO does not report persistence", advice: WITHOUT_CONFIG };
  if (enabled !== "1") {
    const save = await readSetting(send, "save");
    return { level: "none", found: describeSnapshots(save), ...(save === undefined && { advice: WITHOUT_CONFIG }) };
  }
  // If the rewrite was to create the file, the server acknowledges writes without having one.
  if (info.get("aof_last_write_status") === "err" || info.get("aof_last_bgrewrite_status") === "err") {
    const found = "the server failed to write or rewrite its append-only file";
    return { level: "none", found, advice: "check the server's log and free disk space" };
  }
  const [policy, skipsOnRewrite] = await Promise.all([
    readSetting(send, "appendfsync"),
    readSetting(send, "no-appendfsync-on-rewrite"),
  ]);
  if (policy === undefined) {
    const found = "append-only file; appendfsync is unknown because CONFIG GET is unavailable";
    return {
      level: "unknown",
      found,
      advice: "grant +config|get, which also reveals passwords, or confirm that appendfsync is always",
    };
  }
  const found = `append-only file with appendfsync ${policy}`;
  if (policy !== "always")
    return {
      level: "delayed",
      found: `${found}, so a host crash loses the most recent locks; a clean restart keeps them`,
    };
  if (mayBeWritingFirstFile(info)) {
    const advice = "a crash loses locks until the file is complete; run doctor again when aof_rewrite_in_progress is 0";
    return { level: "unknown", found: "the server may still be writing its first append-only file", advice };
  }
  if (skipsOnRewrite !== "yes") return { level: "durable", found };
  return {
    level: "delayed",
    found: `${found}, but a host crash during a rewrite or snapshot loses the most recent locks`,
    advice: "set no-appendfsync-on-rewrite no",
  };
}

/** A server with at least one `save` rule writes a snapshot when it shuts down. */
function describeSnapshots(save: string | undefined): string {
  if (save === "") return "no append-only file and no snapshots, so both a crash and a clean restart lose held locks";
  const condition = save === undefined ? "only if snapshots are enabled" : "in a snapshot";
  return `no append-only file, so a crash loses held locks; a clean restart keeps them ${condition}`;
}

/** INFO reports `aof_enabled:1` as soon as the setting changes. Until a first rewrite ends, the base size is 0. */
function mayBeWritingFirstFile(info: ServerInfo): boolean {
  const isRewriting = info.get("aof_rewrite_in_progress") === "1" || info.get("aof_rewrite_scheduled") === "1";
  return isRewriting && info.get("aof_base_size") === "0";
}

/** Undefined if the server refuses CONFIG GET or has no such setting. */
export async function readSetting(
  send: (command: Command) => Promise<unknown>,
  name: string,
): Promise<string | undefined> {
  const reply = await send(["config", "get", name]).catch((error: unknown) => {
    if (replyCode(error) === undefined) throw error;
  });
  // RESP2 returns a list, RESP3 a map.
  return Object.values((reply ?? {}) as Record<string, string>).at(-1);
}
