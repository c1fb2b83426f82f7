/** A call that settles in microtasks alone keeps the renewal timers from running while a program repeats it. */
import assert from "node:assert/strict";

export async function assertYields(name: string, call: () => Promise<unknown>): Promise<void> {
  let hasTurned = false;
  setImmediate(() => (hasTurned = true));
  await call();
  assert.ok(hasTurned, `${name} settled without a turn of the event loop`);
}
