/** Downloads shared by test processes. They are kept in `.runtimes`, so they survive `npm ci`. */
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const CACHE = fileURLToPath(new URL("../.runtimes", import.meta.url));

/**
 * Returns the directory that `fill` populated for `key`, and calls `fill` if there is none. Conda environments cannot be moved, so a completed
 * directory is published through a pointer file. Concurrent callers may each fill a directory, but none sees an incomplete one.
 */
export async function cachedDirectory(key: string, fill: (directory: string) => Promise<unknown>): Promise<string> {
  const base = key.replaceAll(/[^\w.-]/g, "-");
  const pointer = join(CACHE, `${base}.txt`);
  const cached = existsSync(pointer) ? join(CACHE, readFileSync(pointer, "utf8")) : undefined;
  if (cached !== undefined && existsSync(cached)) return cached;
  const name = `${base}-${randomUUID().slice(0, 8)}`;
  const directory = join(CACHE, name);
  mkdirSync(CACHE, { recursive: true });
  try {
    await fill(directory);
  } catch (error) {
    rmSync(directory, { recursive: true, force: true });
    throw error;
  }
  writeFileSync(`${directory}.txt`, name);
  renameSync(`${directory}.txt`, pointer);
  return directory;
}
