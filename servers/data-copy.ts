/** Caches the initial data directories of database servers. Copying one is much faster than initializing it. */
import { execFile } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { existsSync, statSync } from "node:fs";
import { cp, mkdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const run = promisify(execFile);
const CACHE = fileURLToPath(new URL("../node_modules/.cache", import.meta.url));

/**
 * Fills the directory `data` from the cache for this version of `program` and this `variant`. On a cache miss, `make`
 * creates it.
 */
export async function createOrCopyData(
  data: string,
  program: string,
  make: () => Promise<unknown>,
  variant = "",
): Promise<void> {
  const version = JSON.stringify([program, statSync(program).mtimeMs, process.getuid?.(), variant]);
  const kept = join(CACHE, `data-${createHash("sha256").update(version).digest("hex").slice(0, 16)}`);
  if (existsSync(kept)) {
    await copy(kept, data);
    return;
  }
  await make();
  const fresh = `${kept}-${randomUUID()}`;
  await copy(data, fresh);
  // Another process may have been faster.
  await rename(fresh, kept).catch(() => rm(fresh, { recursive: true }));
}

/** Preserves owners and modes, which PostgreSQL checks. */
async function copy(from: string, to: string): Promise<void> {
  await mkdir(to, { recursive: true });
  if (process.platform === "win32") await cp(from, to, { recursive: true });
  else await run("cp", ["-a", `${from}/.`, to]);
}
