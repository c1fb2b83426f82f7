/** The parts of Windows support that are pure functions. test/consumers/platforms-long.test.ts runs the rest under Wine. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { batchProblem, cmdLine } from "../../src/platform/windows-command.ts";
import { treeIn } from "../../src/platform/windows-process-tree.ts";

test("arguments of a batch file are quoted, or refused where quotes do not help", () => {
  assert.equal(
    cmdLine(["C:\\a.cmd", "", "a&b", 'x\\" & y', "my dir\\"]),
    String.raw`C:\a.cmd "" "a&b" "x\\"" & y" "my dir\\"`,
  );
  for (const word of ["%PATH%", "a\nb", "x".repeat(9_000)]) assert.match(batchProblem([word]), /^must not/);
  assert.equal(batchProblem(["^!&|<>()"]), undefined);
});

test("a process tree excludes older processes whose parent had the same id", () => {
  const listing = "ParentProcessId ProcessId\r\n40 8 \r\n4 40 \r\n40 12 \r\n8 16 \r\n12 20 \r\n";
  assert.deepEqual(treeIn(Buffer.from(listing, "utf16le").toString("latin1"), 40), [40, 12, 20]);
  assert.deepEqual(treeIn("", 40), [40]);
});
