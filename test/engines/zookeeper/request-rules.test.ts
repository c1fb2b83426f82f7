/** Requests on a scripted client: lost replies, recreated nodes and stale listings, in a chosen order. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { CLEANUP_MS } from "../../../src/core/contract/wait-policy.ts";
import { FairRequest } from "../../../src/engines/zookeeper/fair-request.ts";
import { namePrefix, parseName, queueOf } from "../../../src/engines/zookeeper/node-name.ts";
import { QueueView } from "../../../src/engines/zookeeper/queue-view.ts";
import { AGAIN, clientData, parseClient } from "../../../src/engines/zookeeper/request.ts";
import { isWaiting, parseHeldData, UnfairRequest } from "../../../src/engines/zookeeper/unfair-request.ts";
import { instant } from "../../../src/runtime/clock.ts";
import { observe, recordedProgress } from "../../core/scripted-calls.ts";
import {
  CLIENT,
  failure,
  listing,
  LOST_REPLY,
  notify,
  OTHER,
  other,
  OVERFLOW,
  SPEC,
  stage,
  STAT,
  UNREACHABLE,
} from "./scripted-session.ts";

test("a node's name keeps its terms, and any other sequential node counts as exclusive", () => {
  for (const terms of [
    { mode: "exclusive", limit: 1 },
    { mode: "shared", limit: Infinity },
    { mode: "shared", limit: 3 },
    { mode: "shared", limit: 250, weight: 125 },
  ]) {
    const name = `${namePrefix(OTHER, terms)}0000000012`;
    assert.deepEqual(parseName(name), { name, requestId: OTHER, sequence: 12, ...terms });
    assert.deepEqual(parseName(`_${name}`), {
      name: `_${name}`,
      requestId: undefined,
      sequence: 12,
      mode: "exclusive",
      limit: 1,
    });
    assert.equal(parseName(`${name}_`), undefined);
  }
  const queue = queueOf(["sealed", ...[OVERFLOW, OVERFLOW - 1, 10, -1, 9, 0].map((sequence) => other(sequence))]);
  assert.deepEqual(
    queue.map(({ sequence }) => sequence),
    [0, 9, 10, OVERFLOW - 1],
  );
  assert.deepEqual([`${OTHER}-waiting`, `_${OTHER}-waiting`, `${OTHER}-waiting_`].map(isWaiting), [true, false, false]);
});

test("a node's data names its client, unless another library wrote it", () => {
  assert.deepEqual(parseClient(clientData(SPEC)), CLIENT);
  assert.deepEqual(parseClient(clientData({ ...SPEC, value: "" })), { ...CLIENT, value: "" });
  assert.deepEqual(parseClient("other"), { clientId: "", host: "", pid: 0 });
  assert.deepEqual(parseHeldData(Buffer.from("id a b")), { requestId: "id", client: "a b" });
  assert.deepEqual(parseHeldData(Buffer.from("other")), { requestId: "", client: "other" });
});

test("a view gains a request without a listing only if no unknown one can precede it", async () => {
  for (const [change, expected] of [
    [(view) => [6, 7].map((sequence) => view.add(parseName(other(sequence)), 1, 2n)), [3, 4, 5, 6, 7]],
    [(view) => view.add(parseName(other(7)), 1, 2n), [3, 4, 5]],
    [(view) => view.add(parseName(other(6)), 1, 3n), [3, 4, 5]],
    [(view) => view.add(parseName(other(6)), 0, 2n), [3, 4, 5]],
    [(view) => view.addOnlyChild(parseName(other(6)), 0), [3, 4, 5]],
    [(view) => [view.addOnlyChild(parseName(other(6)), 1), view.add(parseName(other(7)), 1, undefined)], [6]],
    [(view) => view.remove(parseName(other(4)), false), [3, 5]],
    [(view) => view.remove(parseName(other(4)), true), [5]],
    [(view) => view.remove(parseName(other(4, "r")), false), [3, 4, 5]],
  ]) {
    const view = new QueueView({ getChildren: async () => listing(other(3), other(4), other(5)) }, "/r/x", () => {});
    await view.list();
    change(view);
    assert.deepEqual(
      view.requests.map(({ sequence }) => sequence),
      expected,
      String(change),
    );
  }
});

test("a listing is sent after its call, and a long queue is listed only if other sessions are joining it", async () => {
  const { calls, zk } = stage();
  const view = new QueueView(zk, "/r/x", () => {});
  const lists = [view.list(), view.list(), view.list()].map(observe);
  await calls.answer("getChildren", UNREACHABLE);
  await calls.answer("getChildren", failure("NO_NODE"));
  assert.deepEqual(
    lists.map(({ error, value }) => error ?? value),
    [UNREACHABLE, [], []],
  );
  const queue = (length) => listing(...Array.from({ length }, (_, sequence) => other(sequence)));
  for (const [ownSequence, canDefer, name, result] of [
    [1, true, "getChildren", queue(16)],
    [2, true, "getChildren", queue(17)],
    [3, false, "exists", null],
    [5, true, "exists", STAT],
    [7, false, "getChildren", queue(1)],
  ]) {
    view.add(parseName(other(ownSequence)), 0, undefined);
    const probe = view.probe(canDefer);
    await calls.answer(name, result);
    assert.equal(await probe, result?.czxid);
  }
});

test("a waiter whose predecessor leaves checks the rest, unless an exclusive holder announced its release", async () => {
  for (const [predecessor, event, isGranted] of [
    [other(2), "changed", true],
    [other(2), "deleted", false],
    [other(2, "r"), "changed", false],
    ["lock-0000000002", "changed", false],
  ]) {
    const { calls, start, created } = stage();
    const progress = recordedProgress();
    const outcome = start(FairRequest, { progress });
    const own = await created(3, [other(1), predecessor]);
    let [read] = await calls.expect("getData");
    await read.answer({ data: clientData(SPEC) });
    assert.deepEqual(progress.reports, [["queued", undefined]]);
    notify(read, event);
    if (!isGranted) {
      await calls.answer("getChildren", listing(other(1), own));
      [read] = await calls.expect("getData");
      await read.answer({ data: clientData(SPEC) });
      assert.deepEqual([outcome.state, progress.reports.at(-1)], ["pending", ["queued", CLIENT]]);
      notify(read, "deleted");
    }
    await calls.expect();
    assert.equal(outcome.value.token, 107n);
    void outcome.value.release();
    const path = `/r/x/${own}`;
    await calls.answer("multi", LOST_REPLY);
    assert.deepEqual(await calls.answer("multi", failure("NO_AUTH")), [
      [
        { kind: "setData", path, data: "" },
        { kind: "delete", path },
      ],
    ]);
    await calls.expect("delete");
  }
});

test("in a long queue, a waiter near the front reads its predecessors instead of the listing", async () => {
  for (const stat of [STAT, null]) {
    const { calls, start, created } = stage();
    const outcome = start(FairRequest);
    await created(3, [other(1), other(2), ...Array.from({ length: 14 }, (_, index) => other(4 + index))]);
    await calls.answer("getData", failure("NO_NODE"));
    await calls.answer("exists", stat);
    await calls.expect(...(stat === null ? [] : ["getData"]));
    assert.equal(outcome.state, stat === null ? "fulfilled" : "pending");
  }
});

test("a request that ends without the lock deletes its node and leaves no state", async () => {
  for (const [changes, script, expected] of [
    [{ wait: false }, [], null],
    [{}, [["getData", failure("SESSION_EXPIRED")]], AGAIN],
    [{}, [["getData", UNREACHABLE]], "ENGINE_UNAVAILABLE"],
    [
      {},
      [
        ["getData", failure("NO_NODE")],
        ["getChildren", listing(other(1))],
      ],
      AGAIN,
    ],
  ]) {
    const { clock, calls, session, start, created } = stage();
    const outcome = start(FairRequest, changes);
    const own = await created(3, [other(1), other(2)]);
    for (const step of script) await calls.answer(...step);
    assert.deepEqual(await calls.answer("delete"), [`/r/x/${own}`]);
    assert.equal(outcome.error?.code ?? outcome.value, expected);
    await clock.advance(60_000);
    await calls.expect();
    assert.deepEqual(session.enterQueue("/r/x").view.requests, []);
  }
});

test("an aborted waiter removes its watch and its node, and rejects when the server has confirmed that", async () => {
  const { calls, controller, start, created } = stage();
  const outcome = start(FairRequest);
  await created(2, [other(1)]);
  await calls.expect("getData");
  controller.abort("reason");
  for (const call of await calls.expect("removeWatches", "delete")) await call.answer();
  assert.equal(outcome.state, "pending");
  await calls.answer("exists", STAT);
  assert.equal(outcome.error, "reason");
});

test("after a lost reply, a node is adopted only if it belongs to this request and session", async () => {
  for (const stat of [STAT, { ...STAT, ephemeralOwner: 2n }, null]) {
    const { calls, start } = stage();
    const outcome = start(FairRequest);
    const sent = await calls.expect("create", "getChildren");
    for (const call of sent) await call.answer(LOST_REPLY);
    const path = `${sent[0].args[0]}1`;
    await calls.answer("check");
    await calls.answer("getChildren", listing(other(2), path.split("/").at(-1)));
    assert.deepEqual(await calls.answer("exists", stat), [path]);
    await calls.expect(...(stat === STAT ? [] : ["create", "getChildren"]));
    assert.equal(outcome.value?.token, stat === STAT ? 107n : undefined);
  }
});

test("the listing is skipped only if the node directly follows this session's only child", async () => {
  for (const [behind, sequence, czxid, first, second] of [
    [[], 2, 9n, [], []],
    [[], 3, 9n, [], ["getChildren"]],
    [[], 2, 13n, [], ["getChildren"]],
    [[other(2)], 2, 9n, ["getChildren"], []],
  ]) {
    const { calls, start, created } = stage();
    const earlier = start(FairRequest);
    await created(1, behind);
    await Promise.all([earlier.value.release(), calls.answer("delete")]);
    const outcome = start(FairRequest);
    const [create] = await calls.expect("create", ...first);
    await create.answer({ path: create.args[0] + sequence, stat: { czxid } });
    await calls.expect(...second);
    assert.equal(outcome.state, first.length + second.length === 0 ? "fulfilled" : "pending");
  }
});

test("a request in a new generation waits until the sealed container is empty", async () => {
  for (const wait of [true, false]) {
    const { calls, session, start, created } = stage();
    const outcome = start(FairRequest, { wait });
    await created(OVERFLOW);
    await calls.answer("create", LOST_REPLY);
    assert.deepEqual(await calls.answer("create", failure("NODE_EXISTS")), ["/r/x/sealed", "", { acl: "acl" }]);
    await calls.answer("delete");
    await created(0);
    await calls.answer("getChildren", listing(other(5)));
    await calls.answer(wait ? "getData" : "delete", failure("NO_NODE"));
    if (wait) await calls.answer("getChildren", listing("sealed"));
    assert.deepEqual([outcome.value && outcome.value.token, session.generations.of("x")], wait ? [107n, 1] : [null, 0]);
  }
});

test("a lock is delivered only with two thirds of its lease and graceMs, or after its node is confirmed", async () => {
  for (const [ageMs, graceMs, stats, expected] of [
    [9_698, 0, [], 107n],
    [9_699, 0, [STAT], 107n],
    [5_000, 25_000, [STAT], 107n],
    [9_699, 0, [null], AGAIN],
    [9_699, 0, [{ czxid: 8n }], AGAIN],
    [0, 30_000, Array.from({ length: 10 }, () => STAT), "ENGINE_UNAVAILABLE"],
  ]) {
    const { clock, calls, zk, start, created } = stage();
    const outcome = start(FairRequest, { graceMs });
    await clock.advance(ageMs);
    await created(1);
    zk.confirmedAt = instant(clock);
    for (const stat of stats) await calls.answer("exists", stat);
    assert.equal(outcome.error?.code ?? outcome.value.token ?? outcome.value, expected);
    await calls.expect(...(expected === 107n ? [] : ["delete"]));
  }
});

test("an outdated token offset is read again, and a lock that arrives after an abort is released", async () => {
  const { calls, rootState, controller, start, created } = stage();
  rootState.isCurrent = false;
  start(FairRequest);
  await created(1);
  rootState.isCurrent = true;
  await calls.answer("refresh");
  controller.abort();
  await calls.answer("exists", STAT);
  await calls.expect("delete");
});

test("an unfair request holds the lock only if the node names this request and session", async () => {
  for (const [reply, holderId, ephemeralOwner, expected] of [
    [undefined, undefined, 1n, 107n],
    [LOST_REPLY, undefined, 1n, 107n],
    [LOST_REPLY, undefined, 2n, null],
    [failure("NODE_EXISTS"), OTHER, 1n, null],
  ]) {
    const { calls, start } = stage();
    const outcome = start(UnfairRequest, { wait: false });
    const [missed, vanished] = await calls.expect("multi", "getData");
    await missed.answer(failure("NODE_EXISTS"));
    await vanished.answer(failure("NO_NODE"));
    const [create, read] = await calls.expect("multi", "getData");
    const [parts] = create.args;
    assert.deepEqual(
      parts.map(({ kind, mode }) => `${kind} ${mode}`),
      ["create ephemeral", "create ephemeral"],
    );
    const node = { data: holderId === undefined ? parts[0].data : `${holderId} {}`, stat: { ...STAT, ephemeralOwner } };
    await create.answer(reply);
    await (reply === LOST_REPLY ? calls.answer("check").then(() => calls.answer("getData", node)) : read.answer(node));
    assert.equal(outcome.value && outcome.value.token, expected);
    if (expected === null) continue;
    void outcome.value.release();
    assert.deepEqual(await calls.answer("multi"), [parts.toReversed().map(({ path }) => ({ kind: "delete", path }))]);
  }
});

test("an unfair waiter is listed once, and removes its nodes after a failure or an abort", async () => {
  for (const [listed, isAborted] of [
    [undefined, true],
    [LOST_REPLY, false],
    [failure("NODE_EXISTS"), false],
  ]) {
    const { calls, controller, start } = stage();
    const progress = recordedProgress();
    const outcome = start(UnfairRequest, { progress });
    async function attempt(code) {
      const [create, read] = await calls.expect("multi", "getData");
      await create.answer(failure(code));
      await read.answer({ data: `${OTHER} ${clientData(SPEC)}`, stat: STAT });
      return create.args[0];
    }
    await attempt("NODE_EXISTS");
    const [path, , options] = await calls.answer("create", listed);
    assert.deepEqual([progress.reports.at(-1), options], [["queued", CLIENT], { mode: "ephemeral", acl: "acl" }]);
    await calls.answer("getData", failure("NO_NODE"));
    assert.deepEqual((await attempt(isAborted ? "NODE_EXISTS" : "QUOTA_EXCEEDED"))[2], { kind: "delete", path });
    if (isAborted) {
      await calls.answer("getData", { data: `${OTHER} {"pid":2}` });
      assert.equal(progress.reports.at(-1)[1].pid, 2);
      controller.abort();
    } else await calls.answer("exists", STAT);
    const cleanup = isAborted ? ["removeWatches", "multi", "delete", "exists"] : ["multi", "delete"];
    await (await calls.expect(...cleanup))[3]?.answer(STAT);
    assert.equal(outcome.state, "rejected");
  }
});

test("after a blocked event loop, an aborted waiter sends its deletion before it rejects", async () => {
  const { calls, clock, controller, start, zk } = stage();
  const outcome = start(UnfairRequest);
  const [attempt, read] = await calls.expect("multi", "getData");
  await attempt.answer(failure("NODE_EXISTS"));
  await read.answer({ data: `${OTHER} ${clientData(SPEC)}`, stat: STAT });
  const [create] = await calls.expect("create");

  // Node.js runs the overdue timers before it reads the replies that have arrived.
  const after = clock.after.bind(clock);
  clock.after = (ms, run) => after(ms, () => [run(), setImmediate(() => create.answer())]);
  const deleted = Promise.withResolvers();
  zk.delete = async () => deleted.resolve(outcome.state);
  controller.abort();
  await clock.advance(CLEANUP_MS);
  assert.equal(await deleted.promise, "pending");
  await eventually(5_000, "the request rejects", () => outcome.state === "rejected");
});

test("a deletion is retried until the node or the session is gone", async () => {
  for (const code of ["NO_NODE", "SESSION_EXPIRED", "NO_AUTH"]) {
    const { clock, calls, zk, session } = stage();
    void session.deleteWithRetry(calls.method("remove"));
    await calls.answer("remove", LOST_REPLY);
    await calls.answer("remove", UNREACHABLE);
    zk.enter("disconnected");
    await clock.advance(1_000);
    await calls.expect();
    zk.enter("connected");
    await calls.answer("remove", failure("THROTTLED"));
    await clock.advance(249);
    await calls.expect();
    await clock.advance(1);
    await calls.answer("remove", failure(code));
    await clock.advance(1_000);
    await calls.expect();
  }
});

test("catching up requires a commit in an ensemble, and is shared only within one turn", async () => {
  const { calls, zk, session } = stage();
  for (const [results, state] of [
    [[LOST_REPLY, failure("NO_NODE")], "fulfilled"],
    [[failure("NO_AUTH")], "fulfilled"],
    [[UNREACHABLE], "rejected"],
    [Array.from({ length: 4 }, () => LOST_REPLY), "rejected"],
  ]) {
    const outcome = observe(Promise.all([session.catchUp(), session.catchUp()]));
    for (const result of results) assert.deepEqual(await calls.answer("check", result), ["/r", -1]);
    assert.equal(outcome.state, state);
  }
  zk.syncLimitMs = 0;
  await Promise.all([session.catchUp(), calls.answer("sync")]);
});

test("a holder in any sealed container makes the lock busy", async () => {
  const { calls, start, created } = stage();
  const outcome = start(FairRequest, { wait: false });
  for (let generation = 0; generation < 3; generation++) {
    await created(OVERFLOW);
    await calls.answer("create");
    await calls.answer("delete");
  }
  await created(0);
  await calls.answer("getChildren", listing("sealed"));
  await calls.answer("getChildren", listing(other(5)));
  await calls.answer("delete");
  assert.equal(outcome.value, null);
});

test("requests share a queue until the last one leaves, and its first 64 waiters learn the holder", () => {
  const { session } = stage();
  const queue = session.enterQueue("/r/x");
  session.leaveQueue(session.enterQueue("/r/x"));
  assert.ok(session.enterQueue("/r/x") === queue);
  queue.view.requests = Array.from({ length: 70 }, (_, sequence) => parseName(other(sequence)));
  queue.nodeRead(`/r/x/${other(0)}`, "holder");
  const informed = [];
  for (const request of queue.view.requests.slice(1))
    void queue.wait(request, request.name, (data) => informed.push(data));
  assert.equal(informed.indexOf(undefined), 64);
});
