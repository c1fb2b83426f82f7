/** The built 2f4b707 shares names with this release, which keeps a record of each steal in the store. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { aborted, eventually, within } from "../../engine-kit/expect.ts";
import { buildRelease } from "../../scripts/releases.ts";
import { connect } from "../../src/index.ts";
import { startStore } from "../support/stores.ts";

const released = await import(pathToFileURL(join(await buildRelease("2f4b707"), "dist/index.js")).href);
const PATIENCE_MS = 60_000;

for (const engine of ["redis", "postgres", "mysql"]) {
  test(`${engine}: each release steals from the other, and the queue continues in order`, async (t) => {
    const store = await startStore(engine);
    const [old, current] = await Promise.all([released.connect(store.url), connect(store.url)]);
    t.after(async () => {
      await Promise.all([old.close(), current.close()]);
      await store.stop();
    });
    const tokens = [];
    const note = ({ token }) => void tokens.push(token);
    const turns = [old, current, old, current];
    for (const victim of turns) {
      const thief = victim === old ? current : old;
      const held = await victim.acquire("name");
      note(held);
      const waiting = old.request("name", note);
      await eventually(PATIENCE_MS, "the waiter", async () => (await old.query()).pending.length === 1);
      await thief.request("name", { steal: true }, async (lock) => {
        note(lock);
        assert.equal((await within(PATIENCE_MS, "the signal", aborted(held.signal))).reason, "stolen");
        const { held: holders, pending } = await old.query();
        assert.deepEqual([holders.map(({ token }) => token), pending.length], [[lock.token], 1]);
      });
      await within(PATIENCE_MS, "the waiter's turn", waiting);
      const { held: holders, pending } = await old.query();
      assert.deepEqual([holders, pending], [[], []], "the record is not listed as a request");
    }
    assert.equal(tokens.length, 3 * turns.length);
    assert.ok(
      tokens.every((token, index) => index === 0 || token > tokens[index - 1]),
      tokens.join(),
    );
  });
}
