/** The file descriptors that COMMAND inherits from the parent of holdfast. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import type { TemporaryDirectory } from "../../servers/exit-cleanup.ts";
import { type Finished, folder, MAIN, start } from "./command-line.ts";

requireFacility("linux");

const SELF = `'${process.execPath}' '${MAIN}'`;

let directory: TemporaryDirectory;

before(async () => {
  directory = await folder("descriptors");
  writeFileSync(join(directory.path, "in"), "from the file\n");
});

after(async () => {
  await directory.remove();
});

async function bash(line: string): Promise<Finished> {
  return await start("bash", ["-c", line], { cwd: directory.path }).finished;
}

test("COMMAND inherits its parent's file descriptors under the same numbers, and none of holdfast's", async () => {
  const list = "cat <&3; echo written >/dev/fd/12; ls /proc/self/fd";
  const plain = await bash(`exec 3<in 5>/dev/null 12>out; sh -c '${list}'`);
  const ours = await bash(`exec 3<in 5>/dev/null 12>out; ${SELF} run x -- sh -c '${list}'`);
  assert.deepEqual([ours.stdout, ours.stderr, ours.code], [plain.stdout, "", 0]);
  assert.match(ours.stdout, /^from the file\n/);
  assert.equal(readFileSync(join(directory.path, "out"), "utf8"), "written\n");
});

test("descriptors are also inherited when all single-digit numbers are in use, and no startup file runs", async () => {
  const many = [3, 4, 5, 6, 7, 8, 9, 10].map((each) => `${each}<in`).join(" ");
  // Only bash can redirect such a number.
  writeFileSync(join(directory.path, ".bashrc"), "echo from the startup file\n");
  const { stdout, stderr } = await bash(`exec ${many}; HOME=$PWD ${SELF} run x -- cat /dev/fd/10`);
  assert.deepEqual([stdout, stderr], ["from the file\n", ""]);
});

test("systemd's sockets and watchdog belong to COMMAND: LISTEN_PID and WATCHDOG_PID are its process id", async () => {
  const show = `echo "$LISTEN_PID $WATCHDOG_PID $LISTEN_FDS $$"; cat <&3`;
  const ours = `exec 3<in; export LISTEN_FDS=1 LISTEN_PID=$$ WATCHDOG_PID=$$; exec ${SELF} run x -- sh -c '${show}'`;
  const { stdout, stderr } = await bash(ours);
  const [, listens = "", watched = "", command = ""] = /^(\d+) (\d+) 1 (\d+)\nfrom the file\n$/.exec(stdout) ?? [];
  assert.deepEqual([listens, watched, stderr], [command, command, ""]);
  // A value for another process is unchanged.
  const other = await bash(`LISTEN_PID=1 ${SELF} run x -- sh -c 'echo $LISTEN_PID'`);
  assert.equal(other.stdout, "1\n");
});
