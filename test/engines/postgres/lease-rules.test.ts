/** Expiry, minimum holds and ownership transfers in SQL, on a server whose clock the test advances. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { postgresStore } from "../../../src/engines/postgres/index.ts";
import { leaseRequest } from "../store-model.ts";
import { testTimedModel } from "../timed-model.ts";
import { database, storeOn } from "./database.ts";

const started = database({ clock: true });
let offsetMs = 0;

testTimedModel(async () => {
  const server = await started();
  return {
    create: () => postgresStore({ url: server.url, commandTimeoutMs: 60_000, rememberMs: 600_000 }),
    advance: (ms) => server.setClockOffset((offsetMs += ms)),
  };
});

test("a sweep deletes abandoned holders and queues, and keeps live ones", async (t) => {
  const server = await started();
  const { store } = await storeOn(t, server);
  for (const name of ["dead holder", "dead queue", "dead queue", "live holder", "live queue", "live queue"])
    await store.request(
      leaseRequest(name, { ttlMs: name.startsWith("live") ? 86_400_000 : 600_000, pendingTtlMs: 600_000 }),
    );
  await server.setClockOffset((offsetMs += 36_000_000));
  await storeOn(t, server, { rememberMs: 600_000 });
  const rows = await server.query("SELECT convert_from(name, 'UTF8') AS name FROM holdfast.names ORDER BY 1");
  assert.deepEqual(
    rows.map(({ name }) => name),
    ["live holder", "live queue"],
  );
});

test("up to eight holders are counted each time, whatever their weight", async (t) => {
  const server = await started();
  const { store } = await storeOn(t, server);
  const request = () => leaseRequest("counted", { mode: "shared", limit: 16, weight: 2, ttlMs: 600_000, wait: false });
  const holders = Array.from({ length: 8 }, request);
  for (const holder of holders) await store.request(holder);
  await server.query(`DELETE FROM holdfast.requests WHERE request_id = '${holders[3].requestId}'`);
  assert.equal((await store.request(request())).state, "held");
});
