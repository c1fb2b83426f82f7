/** An eviction and a listing succeed without the note of the eviction. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { listLocks } from "../../src/cli/listing.ts";
import { EVICTION_NOTES } from "../../src/core/contract/eviction-notes.ts";
import { ConfigError } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { createWorld, track } from "../core/unreliable-store.ts";

const forever = () => new Promise(() => {});

for (const operation of ["request", "release"]) {
  test(`evict waits one second for a note whose ${operation} hangs`, async () => {
    const { clock, join } = createWorld();
    const [holder, { locks, store, link }] = [await join(), await join()];
    const { token } = await holder.locks.acquire("a");
    const send = store[operation];
    store[operation] = (...parameters) => sleep(clock, 3_000).then(() => send(...parameters));
    const evicted = track(locks.evict("a", token));
    await clock.advance(1_100);
    assert.equal(evicted.value, true);
    await clock.advance(3_000);
    const isWithdrawn = link.calls.some(([call, name]) => call === "withdraw" && name === EVICTION_NOTES);
    assert.equal(isWithdrawn, operation === "request");
  });
}

for (const [title, read] of Object.entries({
  hangs: forever,
  fails: () => Promise.reject(new ConfigError("NOPERM")),
})) {
  test(`an evicted holder is listed as kept if the read of the notes ${title}`, { timeout: 20_000 }, async (t) => {
    const alive = setInterval(() => {}, 1_000);
    t.after(() => clearInterval(alive));
    const { locks } = await createWorld().join();
    await locks.evict("a", (await locks.acquire("a")).token);
    const query = (filter) => (filter.name === EVICTION_NOTES ? read() : locks.query(filter));
    assert.equal((await listLocks(locks, {}))[0].state, "evicted");
    assert.equal((await listLocks({ ...locks, query }, {}))[0].state, "kept");
  });
}
