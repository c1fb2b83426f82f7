/** How fences read and compare marks, at the boundaries of each input. */
import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import { TransactionError, ZooKeeperError } from "../../src/clients/zookeeper/index.ts";
import { canonicalPaths, storedPaths } from "../../src/fence/http-path.ts";
import {
  adapters,
  fencingHeaders,
  httpFence,
  lockForTransaction,
  memoryFence,
  redisFence,
  sqlFence,
  zookeeperFence,
} from "../../src/fence/index.ts";
import { isSame, isStale, markOf } from "../../src/fence/mark/mark.ts";
import { readMark } from "../../src/fence/sql/result.ts";
import { stallTimeoutFor } from "../../src/fence/sql/row.ts";
import { observe, ScriptedCalls } from "../core/scripted-calls.ts";

const MARK = { epoch: 12, token: 34n };
const ROW = { epoch: 12, token: "34" };
const CONFIG_ERROR = { name: "ConfigError" };

test("marks are ordered by epoch and then by token", () => {
  const marks = [0, 2 ** 31 - 1].flatMap((epoch) => [0n, 2n ** 63n - 1n].map((token) => markOf(token, epoch)));
  for (const [i, a] of marks.entries()) {
    for (const [j, b] of marks.entries()) assert.deepEqual([isStale(a, b), isSame(a, b)], [i < j, i === j]);
  }
  for (const change of [
    { token: -1n },
    { token: 2n ** 63n },
    { epoch: -1 },
    { epoch: 0.5 },
    { epoch: 2 ** 31 },
    { mode: "shared" },
  ])
    assert.throws(() => markOf({ ...MARK, ...change }, 0), CONFIG_ERROR);
  for (const fencing of [null, 1, {}]) assert.throws(() => markOf(fencing, 0), /requires a held lock/);
});

test("a result is a mark only if it has one row of exact integers", () => {
  for (const result of [[ROW], { rows: [ROW] }, [[ROW], {}], [[12, 34n]], [{ EPOCH: 12, TOKEN: Buffer.from("34") }]])
    assert.deepEqual(readMark(result), MARK, inspect(result));
  const rows = [2 ** 53, "-1", "1x", "1".repeat(20), [1], null].flatMap((value) => [
    [{ ...ROW, token: value }],
    [{ ...ROW, epoch: value }],
  ]);
  for (const result of [undefined, {}, [], [null], ["12"], [ROW, ROW], [[], {}], ...rows])
    assert.equal(readMark(result), undefined, inspect(result));
});

test("a SQL fence admits a holder only if the row has exactly its mark", async () => {
  for (const dialect of ["postgres", "mysql", "sqlite"]) {
    for (const [rows, name] of [
      [[ROW]],
      [[{ ...ROW, token: 35 }], "StaleTokenError"],
      [[{ ...ROW, token: 33 }], "ConfigError"],
      [[], "ConfigError"],
    ]) {
      for (const method of ["enter", "enterSync"]) {
        const enter = async () => await sqlFence(dialect, { epoch: 12 })[method](() => rows, "x", 34n);
        assert.equal(await enter().catch((error) => error.name), name);
      }
    }
  }
});

test("the limits of stallTimeoutMs and waitMs", async () => {
  for (const stallTimeoutMs of [1_000, 86_400_000, Infinity]) sqlFence("sqlite", { stallTimeoutMs });
  for (const stallTimeoutMs of [999, 86_400_001, "5000"])
    assert.throws(() => sqlFence("sqlite", { stallTimeoutMs }), CONFIG_ERROR);
  const timeouts = [100, 5_000, 60_000, undefined].map((ms) =>
    stallTimeoutFor({ [Symbol.for("holdfast.leaseMs")]: ms }),
  );
  assert.deepEqual(timeouts, [1_000, 5_000, 30_000, 30_000]);
  const lock = (options) => lockForTransaction(sqlFence("postgres"), () => [ROW], "x", options);
  for (const waitMs of [0, 86_400_000, Infinity, undefined]) await lock({ waitMs });
  for (const waitMs of [-1, 86_400_001, "5"]) await assert.rejects(lock({ waitMs }), CONFIG_ERROR);
  await assert.rejects(lock({ waitms: 1 }), CONFIG_ERROR);
});

test("each fence and adapter rejects a misspelled option, and no other", () => {
  for (const [create, options] of [
    [memoryFence, { name: "x", epoch: 1 }],
    [httpFence, { key: String, enter() {}, maxKeys: 1 }],
    [(given) => fencingHeaders(1n, given), { epoch: 1 }],
    [(given) => zookeeperFence({}, given), { root: "/ab/cd", epoch: 1 }],
    [(given) => redisFence({ eval() {} }, given), { key: String, rememberMs: 1, evictionProtection: true, epoch: 1 }],
    [(given) => sqlFence("mysql", given), { table: "t", epoch: 1, placeholders: "?", stallTimeoutMs: 1_000 }],
    [(given) => adapters.pg({ totalCount: 0 }, given), { isolationLevel: "serializable" }],
    [(given) => adapters.mysql2({ pool: {} }, given), { isolationLevel: "serializable" }],
  ]) {
    create(options);
    assert.throws(() => create({ epoc: 1 }), { code: "CONFIG", message: /no option "epoc"/ });
  }
});

test("the response of an HTTP fence to each header", async () => {
  const handle = httpFence({ inMemory: true, maxKeys: 1 }).fetch(() => Response.json({}));
  for (const [method, path, header, status, code] of [
    ...["GET", "HEAD", "OPTIONS"].map((safe) => [safe, "a", undefined, 200]),
    ["PUT", "a", undefined, 428, "TOKEN_REQUIRED"],
    ...["", "x1", "1x", "1, 2", "1;epoch=", "1;epoch=1x", "1;xepoch=1", "9".repeat(19)].map((bad) => [
      "PUT",
      "a",
      bad,
      400,
      "TOKEN_MALFORMED",
    ]),
    ["PUT", "a", "34 ; epoch=12", 200],
    ["PUT", "a", "34;epoch=12", 200],
    ["GET", "a", "35", 412, "STALE_TOKEN"],
    ["PUT", "b", "35", 503, "TOO_MANY_KEYS"],
  ]) {
    const headers = header === undefined ? {} : { "fencing-token": header };
    const response = await handle(new Request(new URL(path, "http://localhost"), { method, headers }));
    assert.deepEqual([response.status, (await response.json()).code], [status, code]);
    assert.equal(response.headers.get("content-type"), code ? "application/problem+json" : "application/json");
  }
});

test("a path is fenced under every reading that a server may give it", () => {
  assert.deepEqual(canonicalPaths("/%61//%0a%3a|/?q"), ["/a/%0A:%7C"]);
  assert.deepEqual(canonicalPaths("//a/b"), ["/a/b", "/b"]);
  assert.deepEqual(canonicalPaths("/a\\b"), ["/a%5Cb", "/a/b"]);
  assert.deepEqual(canonicalPaths("/a%2fb"), ["/a%2Fb", "/a/b"]);
  assert.deepEqual(storedPaths("/a:b/"), ["/a%3Ab", "/a:b", "/a:b/"]);
  assert.deepEqual(
    [508, 509].map((length) => storedPaths(`/:${"a".repeat(length)}`).length),
    [2, 1],
  );
});

test("a ZooKeeper fence raises its mark conditionally, and reads again after a lost race", async () => {
  const failure = (code) => new ZooKeeperError(code, code);
  const read = (data) => ["getData", { data, stat: { version: 4 } }];
  for (const [expected, ...script] of [
    [4, read("12:34")],
    [5, read("12:33"), ["setData", { version: 5 }]],
    ["STALE_TOKEN", read("12:33"), ["setData", failure("BAD_VERSION")], read("12:35")],
    ["STALE_TOKEN", ["getData", failure("NO_NODE")], ["create", failure("NODE_EXISTS")], read("13:1")],
    ["NO_AUTH", ["getData", failure("NO_AUTH")]],
    ["NO_AUTH", ["getData", failure("NO_NODE")], ["create", failure("NO_AUTH")]],
    ["ENGINE_UNAVAILABLE", ...Array.from({ length: 100 }, () => ["getData", failure("BAD_VERSION")])],
    ...["x1:1", "1:1x"].map((data) => ["CONFIG", read(data)]),
  ]) {
    const calls = new ScriptedCalls();
    const client = Object.fromEntries(["getData", "setData", "create"].map((name) => [name, calls.method(name)]));
    const outcome = observe(zookeeperFence(client).enter("a/b", MARK));
    for (const [name, result] of script) {
      const args = await calls.answer(name, result);
      if (name === "setData") assert.deepEqual(args, ["/holdfast-fence/-a%2Fb", "12:34", { version: 4 }]);
    }
    assert.equal(outcome.error?.code ?? outcome.value.check.version, expected);
  }
  for (const root of ["a/b", "/a/"]) assert.throws(() => zookeeperFence({}, { root }), CONFIG_ERROR);
});

test("a stale token's error names the memory fence", () => {
  for (const name of [undefined, "cache"]) {
    const fence = memoryFence({ name });
    fence.enter(2n);
    assert.throws(() => fence.enter(1n), { resource: name ?? "memory" });
  }
});

/** Passes a request to a node:http listener, and returns its response after the listener has had its turn. */
async function send(listener, token) {
  const req = { method: "PUT", headers: { "fencing-token": token }, socket: new EventEmitter() };
  const log = [];
  const response = Object.assign(new EventEmitter(), { req, log, end() {} });
  for (const name of ["removeHeader", "writeHead", "destroy"]) response[name] = (value) => log.push(value) && response;
  listener(req, response);
  await setImmediate();
  return response;
}

test("a listener's turn ends with its promise, or without one when its response or connection closes", async () => {
  for (const [listener, end] of [
    [async () => {}],
    [(_, response) => void (response.writableEnded = true)],
    [({ socket }) => void (socket.destroyed = true)],
    [() => {}, (response) => response.emit("close")],
    [() => {}, ({ req }) => req.socket.emit("close")],
  ]) {
    const handle = httpFence({ inMemory: true }).node(listener);
    const [first, stale] = [await send(handle, " 2;epoch=1 "), await send(handle, "3")];
    assert.equal(stale.log.length === 0, end !== undefined);
    end?.(first);
    await setImmediate();
    assert.deepEqual(
      [stale.log, first.req.socket.listenerCount("close")],
      [["content-length", "content-encoding", 412], 0],
    );
  }
  assert.equal((await send(httpFence({ inMemory: true }).node(assert.fail), ["1", "2"])).log.at(-1), 400);
  assert.throws(() => httpFence({ inMemory: true, maxKeys: 0 }), CONFIG_ERROR);
});

test("an external store receives the key that the application chose", async () => {
  const keys = [];
  const fence = httpFence({ key: ({ method, url }) => method + url, enter: (key) => void keys.push(key) });
  await send(
    fence.node(() => {}),
    "1",
  );
  assert.deepEqual([keys, storedPaths("//[")], [["PUT/"], ["/", "/%5B"]]);
});

test("only a failed check of the mark's version means that a ZooKeeper token is stale", async () => {
  for (const [index, code, expected] of [
    [0, "BAD_VERSION", "STALE_TOKEN"],
    [1, "BAD_VERSION", "BAD_VERSION"],
    [0, "NO_NODE", "NO_NODE"],
  ]) {
    const error = new TransactionError(code, index, code);
    const client = {
      getData: async () => ({ data: "12:34", stat: { version: 4 } }),
      multi: () => Promise.reject(error),
    };
    const thrown = await (await zookeeperFence(client).enter("x", MARK)).multi([]).catch((reason) => reason);
    assert.ok(thrown.code === expected && (thrown.cause ?? thrown) === error);
  }
});
