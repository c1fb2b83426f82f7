/** Long queues, bursts and evictions, at the level of the store. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { StatementSync } from "node:sqlite";
import { test } from "node:test";
import { heldPrefix } from "../../../src/core/contract/queue.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { SEED } from "../../seed.ts";
import { weightedTerms } from "../store-model.ts";
import { sample, scaled } from "../../support/extent.ts";
import { LockFile, renewal, renewOne, tokenOf } from "./stores.ts";

for (const limit of sample([Infinity, 5_000])) {
  test(`ten times the shared holders read at most twelve times the rows (limit ${limit})`, async (t) => {
    const file = new LockFile(t);
    const { store } = await file.open();
    const { mock } = t.mock.method(StatementSync.prototype, "all");
    const rowsRead = async (count) => {
      mock.resetCalls();
      const name = String(count);
      const requests = Array.from({ length: count }, () => file.ask({ name, mode: "shared", limit }));
      const answers = await Promise.all(requests.map((request) => store.request(request)));
      const writer = file.ask({ name });
      assert.equal((await store.request(writer)).state, "pending");
      await Promise.all(
        requests.map(({ requestId }, index) => store.release(name, requestId, tokenOf(answers[index]))),
      );
      tokenOf(await renewOne({ store }, writer));
      return mock.calls.reduce((sum, { result }) => sum + result.length, 0);
    };
    const [few, many] = [await rowsRead(50), await rowsRead(500)];
    assert.ok(many <= 12 * few, `${few} rows, then ${many}`);
  });
}

test("transfers and minimum holds among ten times the shared holders read at most twelve times the rows", async (t) => {
  const { mock } = t.mock.method(StatementSync.prototype, "all");
  const rowsRead = async (length) => {
    const file = new LockFile(t);
    const { store } = await file.open();
    const ask = () => file.ask({ mode: "shared", limit: Infinity, minHoldMs: 60_000 });
    const requests = Array.from({ length }, ask);
    const tokens = (await Promise.all(requests.map((request) => store.request(request)))).map(tokenOf);
    mock.resetCalls();
    for (const [index, token] of tokens.entries()) {
      assert.equal(await store.handOver("x", requests[index].requestId, token, 60_000), true);
      const successor = ask();
      await store.release("x", successor.requestId, tokenOf(await store.takeOver(successor, token)));
    }
    return mock.calls.reduce((sum, { result }) => sum + result.length, 0);
  };
  const [few, many] = [await rowsRead(50), await rowsRead(500)];
  assert.ok(many <= 12 * few, `${few} rows, then ${many}`);
});

for (const [what, terms] of Object.entries({
  "many holders": (random) =>
    random(40) === 0 ? {} : { mode: "shared", limit: random(2) === 0 ? Infinity : 4 + random(12) },
  "weighted requests": weightedTerms,
  "many weighted holders": (random) => ({ mode: "shared", limit: 40, weight: [undefined, 2, 3, 7][random(4)] }),
})) {
  test(`random operations on ${what}, some of which expire, follow the queue rule`, async (t) => {
    const file = new LockFile(t, new ManualClock({ seed: SEED }));
    const { store, granted } = await file.open();
    const random = (below) => Math.floor(file.clock.random() * below);
    let queue = [];
    for (let step = 0; step < scaled(2_500); step++) {
      await file.clock.advance(10);
      const nowMs = file.clock.monotonicMs();
      queue = queue.filter(({ endsMs }) => endsMs > nowMs);
      if (queue.length > 5 + random(20)) await store.withdraw("x", queue.splice(random(queue.length), 1)[0].requestId);
      else {
        const ttlMs = 5 + 10 * random(100);
        const request = file.ask({ ...terms(random), ttlMs, pendingTtlMs: ttlMs });
        queue.push({ ...request, endsMs: nowMs + ttlMs });
        const answer = await store.request(request);
        if (answer.state === "held") granted.set(request.requestId, answer.token);
      }
      const held = queue.map(({ requestId }) => granted.has(requestId));
      assert.deepEqual(
        held,
        queue.map((_, index) => index < heldPrefix(queue)),
        `step ${step}, seed ${SEED}`,
      );
    }
  });
}

test("a holder's renewal overtakes a backlog of requests and keep-alives", async (t) => {
  const file = new LockFile(t);
  const { store } = await file.open();
  const held = file.ask();
  await store.request(held);
  let completed = 0;
  const backlog = Array.from({ length: 500 }, () => file.ask())
    .flatMap((request) => [store.request(request), store.renew([{ ...renewal(request), isWaiting: true }])])
    .map((operation) => operation.then(() => completed++));
  tokenOf(await renewOne({ store }, held));
  assert.ok(completed <= 64, `${completed} operations came first`);
  await Promise.all(backlog);
});

test("an evicted holder is notified without its socket, and cannot transfer the lock", async (t) => {
  const file = new LockFile(t);
  const [holder, other] = [await file.open(), await file.open()];
  const request = file.ask();
  const token = tokenOf(await holder.store.request(request));
  for (const { socket } of file.rows("SELECT socket FROM connection"))
    rmSync(`${file.path}-presence/${String(socket)}`, { force: true });
  await other.store.evict("x", token, 5_000);
  await file.clock.advance(500);
  assert.ok(holder.checked.includes(request.requestId));
  assert.equal(await holder.store.handOver("x", request.requestId, token, 60_000), false);
  assert.equal((await other.store.request(file.ask({ wait: false }))).state, "busy");
});

test("a long-lived client sweeps expired minimum holds as fast as it creates them", async (t) => {
  const file = new LockFile(t);
  const { store } = await file.open();
  for (let period = 0; period < 300; period++) {
    const request = file.ask({ name: `job ${period}`, minHoldMs: 20 });
    await store.release(request.name, request.requestId, tokenOf(await store.request(request)));
    await file.clock.advance(10);
  }
  assert.ok(file.rows("SELECT * FROM request").length < 64);
});
