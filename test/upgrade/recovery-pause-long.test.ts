/** A waiter of this release stores `paused:` during a recovery pause. `PREVIOUS_RELEASE` does not interpret it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { connect } from "../../src/index.ts";
import { stateForNewClient } from "../clients/sql/pauses.ts";
import { MARKER_STORES, ofAnotherServer } from "./marker-stores.ts";
import { releaseModule } from "./release-module.ts";

/** The pause lasts as long as this lease, so that a slow machine cannot outlast it. */
const LEASE = { ttlMs: 600_000 };
const previous = await import(await releaseModule(PREVIOUS_RELEASE, { isBuilt: false }));

for (const [engine, { start, read, write }] of Object.entries(MARKER_STORES)) {
  test(`${engine}: ${PREVIOUS_RELEASE} queues behind a paused waiter, and then gets a higher token`, async (t) => {
    const server = await start();
    const managers = [];
    t.after(async () => {
      await Promise.all(managers.map((locks) => locks.close()));
      await server.stop();
    });
    await stateForNewClient(server.url);
    await write(server, ofAnotherServer(await read(server)));
    const current = await connect(server.url);
    // Without a pause of its own, only the stored request keeps this client out.
    const old = await previous.connect(`${server.url}?recoveryMs=0`);
    managers.push(current, old);

    const stop = new AbortController();
    const paused = assert.rejects(current.acquire("name", { ...LEASE, signal: stop.signal }), { name: "AbortError" });
    const holder = async () => (await old.query({ name: "name" })).held[0];
    await eventually(60_000, "the prefix", async () => (await holder())?.clientId.startsWith("paused:") === true);
    const { token } = await holder();
    assert.equal(await old.tryAcquire("name"), null);

    const next = old.request("name", (lock) => lock.token);
    await eventually(60_000, "both waiters", async () => (await current.query({ name: "name" })).pending.length === 2);
    stop.abort();
    await paused;
    assert.ok((await next) > token);
  });
}
