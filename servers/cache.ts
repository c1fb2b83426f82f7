/** Downloads shared by test processes. They are kept in `.runtimes`, so they survive `npm ci`. */
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

const CACHE = fileURLToPath(new URL("../.runtimes", import.meta.url));
const POLL_INTERVAL_MS = 100;
const RENEWAL_INTERVAL_MS = 1_000;
/** A claim that has not been renewed for this long was left by a process that has ended. */
const CLAIM_TTL_MS = 20_000;

/**
 * Returns the directory that `fill` populated for `key`, and calls `fill` if there is none. Conda environments cannot be
 * moved, so a completed directory is published through a pointer file.
 *
 * In a new clone, several test files need the same download at once, so a caller waits for another that has claimed the
 * key. The claim only saves work: each caller fills a directory of its own, and none sees an incomplete one.
 */
export async function cachedDirectory(key: string, fill: (directory: string) => Promise<unknown>): Promise<string> {
  const base = join(CACHE, key.replaceAll(/[^\w.-]/g, "-"));
  const [pointer, claim] = [`${base}.txt`, `${base}.claim`];
  mkdirSync(CACHE, { recursive: true });
  for (;;) {
    const cached = existsSync(pointer) ? join(CACHE, readFileSync(pointer, "utf8")) : undefined;
    if (cached !== undefined && existsSync(cached)) return cached;
    if (!isClaimed(claim)) break;
    await sleep(POLL_INTERVAL_MS);
  }

  const renewClaim = (): void => writeFileSync(claim, "claimed");
  renewClaim();
  const renewals = setInterval(renewClaim, RENEWAL_INTERVAL_MS);
  const directory = `${base}-${randomUUID().slice(0, 8)}`;
  try {
    await fill(directory);
    writeFileSync(`${directory}.txt`, basename(directory));
    renameSync(`${directory}.txt`, pointer);
    return directory;
  } catch (error) {
    rmSync(directory, { recursive: true, force: true });
    throw error;
  } finally {
    clearInterval(renewals);
    rmSync(claim, { force: true });
  }
}

function isClaimed(claim: string): boolean {
  const renewedAtMs = statSync(claim, { throwIfNoEntry: false })?.mtimeMs ?? -Infinity;
  return Math.abs(Date.now() - renewedAtMs) < CLAIM_TTL_MS;
}
