/** How a SQL store's clients compare the marker with the server and with their memory. The table is an array. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { MarkerChecks, readLoss } from "../../src/core/lease/sql/marker-checks.ts";
import { currentMarker, keyOf, lossSince, parseKey, serverOf } from "../../src/core/lease/sql/marker.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";

const NOW_MS = 1_000_000;
const [A, B] = ["a", "b"].map((identity) => serverOf({ identity }));
const onA = (process) => ({ identity: "a", nowMs: NOW_MS, process, keys: [] });
const lazySince = (startedAtS) => ({ startedAtS, isLazy: true });
const marker = (server, lazyStartS = 0, loss) => ({ server, lazyStartS, loss });
const failover = (atMs) => ({ cause: "failover", atMs });
const restart = (atMs) => ({ cause: "restart", atMs });

test("a marker survives its key, which has the stored format", () => {
  assert.equal(keyOf(marker(A), 36), "server ca978112ca1b 0 none 0 10");
  for (const each of [marker(A), marker(A, 900, restart(12)), marker(B, 0, failover(34))])
    assert.deepEqual(parseKey(keyOf(each, NOW_MS)), each);
  for (const key of ["server x", `x${keyOf(marker(A), 1)}`, `${keyOf(marker(A), 1)} x`, `server ${A} 0 fire 1 1`])
    assert.equal(parseKey(key), undefined);
});

for (const [what, written, process, loss] of [
  ["another server is a failover now", marker(B), undefined, failover(NOW_MS)],
  ["the same lazy process is no loss", marker(A, 900), lazySince(900), undefined],
  [
    "another process after a lazy one is a restart, a second after its start",
    marker(A, 900),
    lazySince(950),
    restart(951_000),
  ],
  ["a restart is not dated in the future", marker(A, 900), lazySince(1_000), restart(NOW_MS)],
  [
    "a durable process after a lazy one is a restart",
    marker(A, 900),
    { startedAtS: 950, isLazy: false },
    restart(951_000),
  ],
  ["a lazy process after a durable one is no loss", marker(A), lazySince(950), undefined],
  ["a hidden start is no loss", marker(A, 900), undefined, undefined],
] as const) {
  test(what, () => assert.deepEqual(lossSince(written, onA(process)), loss));
}

for (const [what, stored, process, current] of [
  ["a store without a marker has had no loss", [], lazySince(900), marker(A, 900)],
  ["the start of a durable process is not recorded", [], { startedAtS: 900, isLazy: false }, marker(A)],
  ["the latest loss counts", [5, 9, 7].map((atMs) => marker(A, 0, restart(atMs))), undefined, marker(A, 0, restart(9))],
  ["a new loss replaces a recorded one", [marker(B, 0, restart(5))], undefined, marker(A, 0, failover(NOW_MS))],
  ["a date in the future becomes now", [marker(A, 0, restart(2 * NOW_MS))], undefined, marker(A, 0, restart(NOW_MS))],
  [
    "a hidden start keeps this server's record",
    [marker(B, 7), marker(A, 900)],
    undefined,
    marker(A, 900, failover(NOW_MS)),
  ],
] as const) {
  test(what, () => assert.deepEqual(currentMarker(stored, onA(process)), current));
}

/** The server's clock starts at `NOW_MS`. A test replaces the server by assigning its identity and keys. */
function createStore() {
  const clock = new ManualClock();
  const startMs = clock.monotonicMs();
  const nowMs = () => NOW_MS + clock.monotonicMs() - startMs;
  const server = { identity: "a", keys: [], process: undefined, writes: 0 };
  const table = {
    read: async () => server.identity && { ...server, nowMs: nowMs() },
    async write(added, removed) {
      server.writes++;
      server.keys = [...server.keys, ...(added === undefined ? [] : [added])].filter((key) => !removed.includes(key));
    },
    isBroken: (error) => error.message === "broken",
  };
  const client = () => new MarkerChecks(clock, 30_000, table);
  /** Resolves to the time since the last loss that the client knows of. */
  const check = async (checks) => (await checks.verify(table), checks.gate.sinceLossMs());
  return { clock, server, table, client, check, markers: () => server.keys.map(parseKey) };
}

test("only the first check writes the marker", async () => {
  const { clock, server, client, check, markers } = createStore();
  const checks = client();
  assert.equal(await check(checks), Infinity);
  await clock.advance(1_000);
  assert.deepEqual([await check(checks), await check(client())], [Infinity, Infinity]);
  assert.deepEqual([markers(), server.writes], [[marker(A)], 1]);
});

test("the gate's own checks use the pool", async () => {
  const { clock, server, client } = createStore();
  server.keys = [keyOf(marker(A, 0, restart(NOW_MS - 4_000)), 1)];
  const { gate } = client();
  await gate.refresh(clock.monotonicMs());
  assert.match(gate.refusal(100).message, /in a restart, and grants none for another 26000 ms/);
});

test("of equal markers the last in order remains, and keys of another format are left alone", async () => {
  const { server, client, check } = createStore();
  const [first, second, third] = [1, 2, 3].map((atMs) => keyOf(marker(A), atMs));
  server.keys = [second, third, "server of a later release", first];
  assert.equal(await check(client()), Infinity);
  assert.deepEqual(server.keys, [third, "server of a later release"]);
});

test("a failover is recorded once, for all clients", async () => {
  const { clock, server, client, check, markers } = createStore();
  const [first, idle] = [client(), client()];
  await Promise.all([check(first), check(idle)]);
  await clock.advance(1_000);
  server.identity = "b";
  assert.equal(await check(first), 0);
  await clock.advance(5_000);
  assert.deepEqual([await check(first), await check(idle), await check(client())], [5_000, 5_000, 5_000]);
  assert.deepEqual(markers(), [marker(B, 0, failover(NOW_MS + 1_000))]);
});

for (const [what, keys, lossAtMs] of [
  ["has no marker", [], 5_000],
  ["knows of no loss", [keyOf(marker(B), 1)], 5_000],
  ["knows only of a loss before the last check", [keyOf(marker(B, 0, failover(NOW_MS + 1_999)), 1)], 5_000],
  ["has recorded a loss at the last check", [keyOf(marker(B, 0, failover(NOW_MS + 2_000)), 1)], 2_000],
] as const) {
  test(`a client that knew another server reaches one that ${what}`, async () => {
    const { clock, server, client, check, markers } = createStore();
    const checks = client();
    await clock.advance(2_000);
    await check(checks);
    await clock.advance(3_000);
    Object.assign(server, { identity: "b", keys });
    assert.equal(await check(checks), 5_000 - lossAtMs);
    assert.deepEqual(markers(), [marker(B, 0, failover(NOW_MS + lossAtMs))]);
  });
}

test("a client restores a deleted marker with its loss", async () => {
  const { clock, server, client, check, markers } = createStore();
  server.keys = [keyOf(marker(B), 1)];
  const checks = client();
  await check(checks);
  await clock.advance(3_000);
  server.keys = [];
  assert.equal(await check(checks), 3_000);
  assert.deepEqual(markers(), [marker(A, 0, failover(NOW_MS))]);
});

test("an older loss under the same identity is another server, which only this client knows", async () => {
  const { clock, server, client, check } = createStore();
  const older = keyOf(marker(A, 0, failover(NOW_MS - 60_000)), 1);
  server.keys = [keyOf(marker(A, 0, failover(NOW_MS - 50_000)), 1)];
  const checks = client();
  assert.equal(await check(checks), 50_000);
  await clock.advance(1_000);
  server.keys = [older];
  assert.deepEqual([await check(checks), server.keys], [0, [older]]);
});

test("another server's clock may be behind", async () => {
  const { clock, server, table, client, check } = createStore();
  server.keys = [keyOf(marker(B), 1)];
  const checks = client();
  await check(checks);
  await clock.advance(60_000);
  const keys = [keyOf(marker(B, 0, failover(6_000)), 1)];
  table.read = async () => ({ identity: "b", nowMs: 10_000, keys });
  assert.equal(await check(checks), 4_000);
});

test("a slow check of the former server does not replace the memory of the new one", async () => {
  const { clock, server, table, client, check } = createStore();
  const checks = client();
  const reading = await table.read();
  const slow = checks.verify({ read: () => sleep(clock, 2_000).then(() => reading), write: async () => {} });
  await clock.advance(1_000);
  Object.assign(server, { identity: "b", keys: [] });
  await check(checks);
  await clock.advance(1_000);
  await slow;
  assert.equal(await check(checks), Infinity);
});

test("a server that hides its identity is open, and gets no marker", async () => {
  const { clock, server, table, client, check } = createStore();
  server.identity = undefined;
  const checks = client();
  assert.deepEqual([await check(checks), await readLoss(table), server.keys], [Infinity, undefined, []]);
  assert.ok(checks.gate.covers(clock.monotonicMs()));
});

test("a connection that cannot check the marker is usable, but the earlier checks no longer count", async () => {
  const { clock, table, client, check } = createStore();
  const checks = client();
  await check(checks);
  const failing = (message) => ({ ...table, read: () => Promise.reject(new Error(message)) });
  await assert.rejects(checks.verify(failing("broken")), /broken/);
  assert.ok(checks.gate.covers(clock.monotonicMs()));
  await checks.verify(failing("read-only"));
  assert.ok(!checks.gate.covers(clock.monotonicMs()));
});

test("the uptime is known only for a lazy process, and advances between checks", async () => {
  const { clock, server, client, check } = createStore();
  const checks = client();
  assert.equal(checks.lazyUptimeMs(), undefined);
  await check(checks);
  assert.equal(checks.lazyUptimeMs(), undefined);
  server.process = lazySince(900);
  await clock.advance(200);
  await check(checks);
  await clock.advance(300);
  assert.equal(checks.lazyUptimeMs(), 100_500);
});

test("readLoss reports what a first check would, and writes nothing", async () => {
  const { server, table } = createStore();
  assert.equal(await readLoss(table), undefined);
  server.keys = ["server of a later release", keyOf(marker(A, 0, restart(NOW_MS - 7)), 1)];
  assert.deepEqual(await readLoss(table), { cause: "restart", ageMs: 7 });
  server.keys = [keyOf(marker(B), 1)];
  assert.deepEqual([await readLoss(table), server.writes], [{ cause: "failover", ageMs: 0 }, 0]);
});
