/** The next step towards a deployment in which all servers may vote. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nextStep, type Step } from "../../../src/engines/redlock/admission/admission-rule.ts";
import { firstList, type MemberList, textOf, withMember } from "../../../src/engines/redlock/membership/members.ts";
import { membershipProblem } from "../../../src/engines/redlock/membership/membership-check.ts";
import type { NodeRecord, NodeView } from "../../../src/engines/redlock/membership/node-view.ts";
import { quarantineMs, resolveOptions, type RedlockSettings } from "../../../src/engines/redlock/options.ts";

const EMPTY: NodeRecord = {
  id: "",
  formerId: "",
  run: "",
  replacedRun: "",
  locksMayExist: false,
  maxTtlMs: 0,
  members: "",
  key: "",
};
const LIST = firstList(["a", "b", "c"].map((id) => ({ id, address: `${id}:1` })));

/** A server with its own run ID. */
const server = (address: string, record: Partial<NodeRecord> = {}, run = `run of ${record.id}`): NodeView => ({
  connected: true,
  address: `${address}:1`,
  run,
  record: { ...EMPTY, run: record.id === undefined ? "" : `run of ${record.id}`, ...record },
});
const voter = (address: string, list: MemberList = LIST, id = address): NodeView =>
  server(address, { id, members: textOf(list), key: "key", maxTtlMs: 60_000, locksMayExist: true });
const away = (address: string): NodeView => ({ ...server(address), connected: false });
const restarted = (view: NodeView): NodeView => ({ ...view, run: "another run" });

function next(views: readonly NodeView[], options: RedlockSettings = {}, connecting = false, sawVotes = false): Step {
  const settings = resolveOptions(views.length, options);
  return nextStep(views, { settings, isConnecting: connecting, reconnected: [], sawVotes });
}

/** The step of a running client that has just replaced all its connections. */
function afterReconnecting(views: readonly NodeView[]): Step {
  const settings = resolveOptions(views.length, {});
  return nextStep(views, { settings, isConnecting: false, reconnected: [...views.keys()], sawVotes: true });
}

test("no step is needed while all connected servers may vote", () => {
  assert.deepEqual(next([voter("a"), voter("b"), away("c")]), { kind: "none" });
});

test("a restarted server receives a new id, then a place in the lists, and its vote after the quarantine", () => {
  for (const before of [server("c"), restarted(voter("c"))]) {
    assert.deepEqual(next([voter("a"), voter("b"), before]), { kind: "identify", nodes: [2] });
  }
  const list = withMember(LIST, 2, "c2", "c:1");
  for (const named of [server("c", { id: "c2" }), server("elsewhere", { id: "c2", formerId: "c" })]) {
    const step = next([voter("a"), voter("b"), named]);
    assert.equal(step.kind, "write-list");
    assert.deepEqual(step.kind === "write-list" && step.nodes, [0, 1]);
  }
  const named = server("c", { id: "c2" });
  assert.deepEqual(next([voter("a", list), voter("b"), named]), {
    kind: "write-list",
    nodes: [1],
    members: textOf(list),
  });
  assert.deepEqual(next([voter("a", list), voter("b", list), named]), { kind: "admit", nodes: [2], sources: [0, 1] });
});

test("a server whose data is durable keeps its vote after a restart, unless another one has taken its position", () => {
  const views = [voter("a"), restarted(voter("b")), server("c")];
  assert.deepEqual(next(views, { durableNodes: true }), { kind: "keep-vote", nodes: [1] });
  const list = withMember(LIST, 1, "d", "d:1");
  const replaced = [voter("a", list), restarted(voter("b")), voter("c", list)];
  assert.deepEqual(next(replaced, { durableNodes: true }), { kind: "none" });
});

test("a new deployment starts after a quarantine, or immediately with bootstrap", () => {
  const views = ["a", "b", "c"].map((id) => server(id, { id }));
  const members = textOf(LIST);
  const late = { kind: "start", members, waitMs: quarantineMs(resolveOptions(3, {})) };
  assert.deepEqual(next(views), late);
  assert.deepEqual(next(views, { bootstrap: true }, true), { kind: "start", members, waitMs: 0 });
  assert.deepEqual(next(views, { bootstrap: true }, false), late, "later it does not count");
  const used = views.map((view) => ({ ...view, record: { ...view.record, locksMayExist: true } }));
  assert.deepEqual(next(used, { bootstrap: true }, true), late, "a client that is still there has seen it at work");
});

test("a client that has seen the deployment in use marks emptied servers as used", () => {
  const views = ["a", "b", "c"].map((id) => server(id, { id }));
  assert.deepEqual(next(views, {}, false, true), { kind: "identify", nodes: [0, 1, 2] });
});

test("a majority that was restarted at once, with data or without, recovers automatically after the quarantine", () => {
  const kept = ["a", "b", "c"].map((id) =>
    server(id, { id: `${id}2`, formerId: id, members: textOf(LIST), locksMayExist: true }),
  );
  const list = withMember(withMember(LIST, 1, "b2", "b:1"), 2, "c2", "c:1");
  const emptied = [voter("a", list), server("b", { id: "b2" }), server("c", { id: "c2" })];
  for (const views of [kept, emptied]) {
    const step = next(views);
    assert.equal(step.kind, "start");
    assert.ok(step.kind === "start" && step.waitMs > 60_000 && step.members.includes("b2"));
  }
});

test("a node is replaced while fewer than a majority may vote: the voters receive the new list before the quarantine", () => {
  const replaces = ["c:1"];
  const views = [voter("a"), server("b", { id: "b2", formerId: "b" }), server("d", { id: "d" })];
  const list = withMember(withMember(LIST, 1, "b2", "b:1"), 2, "d", "d:1");
  assert.deepEqual(next(views, { replaces }), { kind: "write-list", nodes: [0], members: textOf(list) });
  const told = [voter("a", list), ...views.slice(1)];
  const step = next(told, { replaces });
  assert.ok(step.kind === "start" && step.members === textOf(list) && step.waitMs > 60_000);
});

test("replacing a majority at once requires bootstrap", () => {
  const replaces = ["b:1", "c:1"];
  const views = [voter("a"), server("d", { id: "d" }), server("e", { id: "e" })];
  const step = next(views, { replaces });
  assert.match(step.kind === "stuck" ? step.why : "", /2 of 3 nodes would be replaced at once/);
  assert.equal(next(views, { replaces, bootstrap: true }, true).kind, "write-list");
});

test("a deployment starts only with all servers, because a missing one may have newer data", () => {
  for (const views of [
    [server("a", { id: "a" }), server("b", { id: "b" }), away("c")],
    [voter("a"), server("b", { id: "b2" }), away("c")],
  ]) {
    const step = next(views);
    assert.match(step.kind === "stuck" ? step.why : "", /c:1 cannot be reached/);
  }
});

test("a server at an unknown address requires the replaces option", () => {
  const views = [voter("a"), voter("b"), server("d")];
  assert.deepEqual(next(views), { kind: "none" });
  const problem = membershipProblem(views, resolveOptions(3, {}));
  assert.equal(problem?.tolerable, false);
  assert.match(problem?.message ?? "", /d:1 is not one of the nodes of this deployment, which are a:1, b:1, c:1/);
  const replacing = { replaces: ["c:1"] };
  assert.equal(membershipProblem(views, resolveOptions(3, replacing)), undefined);
  assert.deepEqual(next(views, replacing), { kind: "identify", nodes: [2] });
  const list = withMember(LIST, 2, "d", "d:1");
  const step = next([voter("a"), voter("b"), server("d", { id: "d" })], replacing);
  assert.deepEqual(step, { kind: "write-list", nodes: [0, 1], members: textOf(list) });
  // Repeating a completed replacement has no effect.
  assert.deepEqual(next([voter("a", list), voter("b", list), voter("d", list)], replacing), { kind: "none" });
});

test("a client with the former list continues with the remaining nodes and warns", () => {
  const list = withMember(LIST, 2, "d", "d:1");
  const returned = [voter("a", list), voter("b", list), voter("c")];
  assert.deepEqual(next(returned), { kind: "write-list", nodes: [2], members: textOf(list) });
  for (const former of [server("c", { members: textOf(list) }), server("c")]) {
    const views = [voter("a", list), voter("b", list), former];
    assert.deepEqual(next(views), { kind: "none" });
    const problem = membershipProblem(views, resolveOptions(3, {}));
    assert.equal(problem?.tolerable, true);
    assert.match(problem?.message ?? "", /c:1 was replaced by d:1/);
  }
});

test("concurrent replacements lead to the same list in any order", () => {
  const [left, right] = [withMember(LIST, 1, "x", "x:1"), withMember(LIST, 2, "y", "y:1")];
  const step = next([voter("a", left), voter("c", right), away("b")]);
  assert.equal(step.kind, "write-list");
  assert.match(step.kind === "write-list" ? step.members : "", /x:1.*y:1/);
});

test("clients that disagree about the number of nodes or the longest lease change nothing and report the reason", () => {
  const views = [voter("a"), voter("b"), voter("c"), away("d"), away("e")];
  assert.equal(next(views).kind, "stuck");
  assert.match(membershipProblem(views, resolveOptions(5, {}))?.message ?? "", /has 3 nodes .* is configured with 5/);
  const three = views.slice(0, 3);
  assert.match(membershipProblem(three, resolveOptions(3, { maxTtlMs: 9_000 }))?.message ?? "", /maxTtlMs of 60000/);
  const other = voter("c", firstList(["c", "x", "y"].map((id) => ({ id, address: `${id}:1` }))));
  assert.match(
    membershipProblem([voter("a"), voter("b"), other], resolveOptions(3, {}))?.message ?? "",
    /c:1 belongs to a different/,
  );
});

test("a client that is still connected to a server that was replaced at the same address is not misconfigured", () => {
  const list = withMember(LIST, 2, "c2", "c:1");
  const former = server("c", { members: textOf(list), replacedRun: "former run" }, "former run");
  const views = [voter("a", list), voter("b", list), former];
  assert.deepEqual(next(views), { kind: "reconnect", nodes: [2] });
  assert.equal(membershipProblem(views, resolveOptions(3, {})).tolerable, true);
});

const OLDER = firstList(["a", "b", "c", "d", "e"].map((name) => ({ id: `${name}0`, address: `${name}:1` })));
const FIVE = firstList(["a", "b", "c", "d", "e"].map((id) => ({ id, address: `${id}:1` })));

test("a former or foreign server that remains after a reconnection does not delay the admission of others", () => {
  const list = withMember(FIVE, 4, "e2", "e:1");
  const former = server("e", { members: textOf(list), replacedRun: "former run" }, "former run");
  const backup = restarted(voter("e", OLDER, "e0"));
  for (const last of [former, voter("e", OLDER, "e0"), backup]) {
    const views = [...["a", "b", "c"].map((name) => voter(name, list)), server("d"), last];
    assert.equal(next(views).kind, "reconnect");
    assert.deepEqual(afterReconnecting(views), { kind: "identify", nodes: [3] });
    assert.equal(membershipProblem(views, resolveOptions(5, {})).tolerable, true);
  }
  const unrelated = firstList(["e", "w", "x", "y", "z"].map((id) => ({ id, address: `${id}:1` })));
  const mixedUp = [...["a", "b", "c"].map((name) => voter(name, list)), server("d"), voter("e", unrelated)];
  assert.equal(next(mixedUp, { bootstrap: true }, true).kind, "stuck");
  assert.equal(membershipProblem(mixedUp, resolveOptions(5, {})).tolerable, false);
});

test("a majority that was restored from an older deployment does not start while a node has the current one", () => {
  const restored = ["a", "b", "c", "d"].map((id) =>
    server(id, { id: `${id}2`, formerId: `${id}0`, members: textOf(OLDER), locksMayExist: true }),
  );
  const step = afterReconnecting([...restored, voter("e", FIVE)]);
  assert.match(step.kind === "stuck" ? step.why : "", /e:1 belongs to a different/);
});

test("the quarantine is skipped only if every server is intact, or new and either durable or bootstrapped", () => {
  const [used, intact] = [{ locksMayExist: true }, { locksMayExist: true, isIntact: true }];
  for (const [records, options, isImmediate] of [
    [[{}, {}, {}], { durableNodes: true }, true],
    [[{}, {}, used], { durableNodes: true, bootstrap: true }, false],
    [[{}, {}, {}], {}, false],
    [[intact, intact, intact], {}, true],
    [[intact, intact, used], {}, false],
  ]) {
    const step = next(
      ["a", "b", "c"].map((id, node) => server(id, { id, ...records[node] })),
      options,
      true,
    );
    assert.deepEqual([step.kind, step.waitMs === 0], ["start", isImmediate]);
  }
});

test("a durable server keeps its vote only with its vote key and a listed id", () => {
  for (const record of [{ key: "" }, { id: "unlisted" }]) {
    const view = restarted(server("c", { ...voter("c").record, ...record }));
    assert.deepEqual(next([voter("a"), voter("b"), view], { durableNodes: true }), { kind: "identify", nodes: [2] });
  }
});

test("one server behind two addresses stops everything, after a running client has reconnected", () => {
  const views = [voter("a"), voter("b", LIST, "a"), away("c")];
  assert.deepEqual(next(views), { kind: "reconnect", nodes: [0, 1] });
  assert.deepEqual([next(views, {}, true).kind, afterReconnecting(views).kind], ["stuck", "stuck"]);
});

test("bootstrap gives unknown servers the free positions only while no majority may vote", () => {
  const options = { bootstrap: true };
  assert.deepEqual(next([voter("a"), voter("b"), server("d")], options, true), { kind: "none" });
  const views = [voter("a"), server("d"), server("e", {}, "another run")];
  assert.deepEqual(next(views, options, true), { kind: "identify", nodes: [1, 2] });
  assert.match(next(views).why, /b:1, c:1 cannot be reached/);
});

test("a server is not a replacement if it keeps its address, its id or its former id", () => {
  for (const kept of [
    server("b", { id: "b2" }),
    server("moved", { id: "b" }),
    server("moved", { id: "b2", formerId: "b" }),
  ])
    assert.equal(next([voter("a"), kept, server("d", { id: "d" })], { replaces: ["c:1"] }).kind, "write-list");
});

test("an unreachable or replaced server is left alone, and a stranger never enters the list", () => {
  const list = withMember(LIST, 2, "d", "d:1");
  const former = server("c", { members: textOf(list), replacedRun: "former run" }, "former run");
  for (const view of [{ ...voter("c"), connected: false }, former])
    assert.deepEqual(next([voter("a", list), voter("b", list), view]), { kind: "none" });
  const voters = ["a", "b", "c"].map((name) => voter(name, FIVE));
  const step = next([...voters, server("d", { id: "d" }), server("stranger", { id: "s" })]);
  assert.deepEqual(step, { kind: "admit", nodes: [3], sources: [0, 1, 2] });
});

test("a new client tolerates a node of an earlier deployment", () => {
  const voters = ["a", "b", "c", "d"].map((name) => voter(name, FIVE));
  assert.deepEqual(next([...voters, voter("e", OLDER, "e0")], {}, true), { kind: "none" });
});
