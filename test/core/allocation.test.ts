/**
 * The heap bytes that an uncontended lock allocates. Without the optimizing compilers the count is reproducible, although
 * it is higher than in production. If a change needs more, measure its effect on speed before you raise a figure.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";

/** On Node.js 24. */
const RECORDED_BYTES = { request: 22_900, acquire: 17_300, tryAcquire: 17_400, semaphore: 21_700, acquireAll: 68_500 };
/** Other versions allocate differently; Node.js 22 needs up to 40% more. */
const MARGIN = process.versions.node.startsWith("24.") ? 1.05 : 1.5;

test("no kind of call allocates more than recorded", () => {
  const program = join(import.meta.dirname, "allocation-program.ts");
  const output = execFileSync(process.execPath, ["--no-opt", "--no-maglev", program], { encoding: "utf8" });
  const measured = JSON.parse(output);
  for (const [call, bytes] of Object.entries(RECORDED_BYTES))
    assert.ok(measured[call] <= bytes * MARGIN, `${call}: ${bytes} bytes are recorded; measured ${output}`);
});
