/** Lua scripts, named on the wire by their SHA-1. */
import type { Command } from "./connection.ts";

export interface Script {
  readonly source: string;
  /** SHA-1 of the source in hexadecimal, as EVALSHA requires. */
  readonly sha: string;
  /** Whether the script can return `reply` when it is called with that many keys. Default: any reply. */
  readonly canReturn?: ((reply: unknown, keyCount: number) => boolean) | undefined;
}

export function createScript(source: string, canReturn?: Script["canReturn"]): Script {
  const { createHash } = process.getBuiltinModule("node:crypto");
  return { source, sha: createHash("sha1").update(source).digest("hex"), canReturn };
}

/**
 * The EVAL that replaces `evalsha` if `error` says that the server lacks the script, as it does after a restart, a
 * failover or SCRIPT FLUSH. Undefined for any other error. Accepts the errors of the drivers as well as translated
 * ones.
 */
export function evalAfterNoScript(error: unknown, script: Script, evalsha: Command): Command | undefined {
  const { code, message } = (error ?? {}) as { code?: unknown; message?: unknown };
  const isMissing = code === "NOSCRIPT" || String(message).startsWith("NOSCRIPT");
  return isMissing ? ["eval", script.source, ...evalsha.slice(2)] : undefined;
}

/** Runs a script through `send`: by its SHA-1 first, then in full if the server lacks it. */
export async function runScript(
  send: (command: Command) => Promise<unknown>,
  script: Script,
  keys: readonly string[],
  args: readonly string[],
): Promise<unknown> {
  const evalsha: Command = ["evalsha", script.sha, String(keys.length), ...keys, ...args];
  try {
    return await send(evalsha);
  } catch (error) {
    const inFull = evalAfterNoScript(error, script, evalsha);
    if (inFull === undefined) throw error;
    return await send(inFull);
  }
}
