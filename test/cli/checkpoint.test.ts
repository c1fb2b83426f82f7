/** The files that a run leaves next to its lock file. A run must not wait for the disk unnecessarily. */
import assert from "node:assert/strict";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import type { TemporaryDirectory } from "../../servers/exit-cleanup.ts";
import { folder, holdfast } from "./command-line.ts";

requireFacility("posix");

let directory: TemporaryDirectory;
before(async () => {
  directory = await folder("checkpoint");
});
after(() => directory.remove());

async function token(file: string, words: readonly string[] = []): Promise<bigint> {
  const env = { HOLDFAST_URL: `sqlite:${file}` };
  const command = ["run", "a", ...words, "-c", "echo $HOLDFAST_TOKEN"];
  const { code, stdout, stderr } = await holdfast(command, { env }).finished;
  assert.deepEqual([code, stderr], [0, ""]);
  return BigInt(stdout);
}

const size = (file: string): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;

test("a run leaves only the write-ahead log for the next one", async () => {
  const file = join(directory.path, "plain.db");
  const first = await token(file);
  const left = size(`${file}-wal`);
  assert(left > 0, "the log was copied into the lock file");
  assert.deepEqual(readdirSync(`${file}-presence`), []);
  const second = await token(file);
  assert(second > first, `${second} after ${first}`);
  assert(size(`${file}-wal`) > left, "the second run has begun another log");
  const { stdout } = await holdfast(["show", "a"], { env: { HOLDFAST_URL: `sqlite:${file}` } }).finished;
  assert.match(stdout, /is free/);
});

test("--at-least writes the minimum hold to the lock file before holdfast exits", async () => {
  const file = join(directory.path, "at-least.db");
  await token(file, ["--at-least", "10ms"]);
  assert.equal(size(`${file}-wal`), 0);
});
