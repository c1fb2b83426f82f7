/** The recovery scripts on a real Redis, whose time, INFO and subscribers the test states. Times are in seconds. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { startRedis } from "../../../servers/redis.ts";
import { ArgumentEncoder } from "../../../src/engines/redis/arguments.ts";
import { loadScripts, MARKER, SWAP_MARKER } from "../../../src/engines/redis/scripts.ts";
import { leaseRequest } from "../store-model.ts";

const NOW = 1_000.5;
const DEADLINE = NOW + 30;
const SCRIPTS = loadScripts({ rememberMs: 800_000, cluster: false });
const micros = (seconds) => String(Math.round(seconds * 1e6));

let server;
before(async () => (server = await startRedis()));
after(() => server.stop());

/** `replies` replaces the reply to a command, or to a command with its first argument. `false` denies it. */
function evaluate({ source }, keys, args, replies = {}) {
  const harness = `
    local server, replies = redis, cjson.decode([[${JSON.stringify({ TIME: [1_000, 500_000], ...replies })}]])
    local function faked(run)
      return function(command, ...)
        local reply = replies[command .. " " .. tostring(... or "")]
        if reply == nil then reply = replies[command] end
        if reply == nil then return run(command, ...) end
        return reply or { err = "NOPERM" }
      end
    end
    local redis = { call = faked(server.call), pcall = faked(server.pcall), error_reply = server.error_reply }\n`;
  return server.command("EVAL", harness + source, keys.length, ...keys, ...args);
}

function markerText(fields) {
  const { id = "a -", lossAt = 0, cause = "-", createdAt = 100, unanswered = 0, answers = "" } = fields;
  const times = [createdAt, fields.deadline ?? createdAt + 30].map(micros).join(" ");
  return `${unanswered > 0 ? "closed" : "open"} ${id} ${micros(lossAt)} ${cause} ${times} ${unanswered} ${answers}`;
}

/** Runs marker.lua on the server "a", which has run for 500 s. `known` is the caller's memory from five seconds ago. */
async function check({ stored, known = {}, runId = "a", formerId = "000", uptime = 501, ...call }) {
  await server.command("FLUSHALL");
  if (stored !== undefined) await server.command("SET", "m", markerText(stored));
  const { id = "", agoMs = 5_000, createdAt = 100, lossAt = 0, cause = "-" } = known;
  const [deadline = "", answerId = ""] = call.answer ? [micros(call.answer[0]), call.answer[1]] : [];
  const args = [id, agoMs, micros(createdAt), micros(lossAt), cause, 30_000, call.channels ?? "c"];
  const reply = await evaluate(MARKER, ["m"], [...args, call.isPassive ? "1" : "", deadline, answerId], {
    "INFO server": `run_id:${runId}\r\n${uptime === null ? "" : `uptime_in_seconds:${uptime}`}\r\n`,
    "INFO replication": `role:master\r\nmaster_replid2:${formerId}\r\n`,
    "INFO commandstats": call.isFlushed ? "cmdstat_flushdb:calls=1" : "",
    PUBLISH: 0,
    ...call.replies,
  });
  return { reply, text: await server.command("GET", "m") };
}

const restart = (lossAt) => ({ lossAt, cause: "restart" });
const failover = (lossAt) => ({ lossAt, cause: "failover" });
const subscribers = (count) => ({ PUBLISH: count, PUBSUB: ["c", count] });
const calls = (...commands) => ({ "INFO commandstats": commands.map((name) => `cmdstat_${name}:calls=1`).join() });
const [OTHER, SAME, CREATED] = [{ id: "b -" }, { id: "a -" }, { createdAt: NOW }];
const CALLING = { createdAt: 990, unanswered: 2 };
const EXPIRED = { createdAt: NOW - 30, unanswered: 2, answers: "x," };
const GIVEN_UP = { createdAt: NOW - 30, deadline: 0, ...restart(NOW - 30) };

const TRANSITIONS = {
  "a new server is open": [{}, CREATED],
  "the same server has lost nothing": [{ stored: {}, known: SAME }, {}],
  "a restart is dated by the uptime, less a second": [{ stored: OTHER }, restart(NOW - 500)],
  "a restart is not dated in the future": [{ stored: OTHER, uptime: 0 }, restart(NOW)],
  "a restart without an uptime is dated now": [{ stored: OTHER, uptime: null }, failover(NOW)],
  "a promotion is dated now": [
    { stored: OTHER, formerId: "0f" },
    { id: "a 0f", ...failover(NOW) },
  ],
  "so is a failback to the same process": [
    { stored: { id: "a e" }, formerId: "f" },
    { id: "a f", ...failover(NOW) },
  ],
  "a new client takes a promoted server without a marker for an empty replica": [
    { replies: calls("replicaof") },
    { ...CREATED, ...failover(NOW) },
  ],
  "also if Sentinel has promoted it": [{ replies: calls("slaveof") }, { ...CREATED, ...failover(NOW) }],
  "but not if a flush explains the missing marker": [{ replies: calls("slaveof", "flushall") }, CREATED],
  "nor if only a snapshot has set its former id": [{ formerId: "f" }, { id: "a f", ...CREATED }],
  "nor does a client that knew that server": [
    { known: SAME, replies: { ...calls("slaveof"), ...subscribers(1) } },
    { ...CREATED, unanswered: 1 },
  ],
  "the same promotion counts once": [{ stored: { id: "a f" }, formerId: "f" }, { id: "a f" }],
  "a forgotten replication id is no loss": [{ stored: { id: "a f" } }, {}],
  "a caller that cannot identify the server keeps its record": [
    { stored: OTHER, replies: { "INFO server": false } },
    OTHER,
  ],
  "a run id of zeros identifies nothing": [{ stored: OTHER, runId: "000" }, OTHER],
  "a marker without an identity gets one": [{ stored: { id: "- -" } }, {}],
  "a date in the future becomes now": [{ stored: failover(2_000) }, failover(NOW)],

  "an empty server that started after the caller's last check has restarted": [
    { known: OTHER, uptime: 6 },
    { ...CREATED, ...restart(NOW - 5) },
  ],
  "one that started before it has taken over": [
    { known: OTHER, uptime: 7 },
    { ...CREATED, ...failover(NOW) },
  ],
  "a passive caller records that too": [
    { known: OTHER, isPassive: true },
    { ...CREATED, ...failover(NOW) },
  ],
  "a loss from before that check is dated again": [{ known: OTHER, stored: failover(NOW - 6) }, failover(NOW)],
  "a loss since that check is not": [{ known: OTHER, stored: failover(NOW - 5) }, failover(NOW - 5)],
  "a marker from after that check dates the change": [
    { known: OTHER, stored: { createdAt: 998 } },
    { createdAt: 998, ...failover(998) },
  ],
  "a marker from that instant does not": [
    { known: OTHER, stored: { createdAt: NOW - 5 } },
    { createdAt: NOW - 5, ...failover(NOW) },
  ],
  "a caller restores a loss that a flush has erased": [
    { known: { ...SAME, createdAt: 50, ...failover(40) }, stored: {} },
    failover(40),
  ],
  "it stores an unanswered roll call as a restart": [
    { known: { ...SAME, createdAt: 50, lossAt: 50, cause: "flush" }, stored: {} },
    restart(50),
  ],
  "it leaves a loss that is at least as late": [
    { known: { ...SAME, createdAt: 50, ...failover(40) }, stored: restart(40) },
    restart(40),
  ],
  "it does not correct the marker that it has read": [
    { known: { ...SAME, ...failover(40) }, stored: restart(30) },
    restart(30),
  ],

  "a roll call counts the subscribers of each channel": [
    { channels: "c d", replies: subscribers(2) },
    { ...CREATED, unanswered: 4 },
  ],
  "it does not count patterns": [{ replies: { PUBLISH: 3, PUBSUB: ["c", 1] } }, { ...CREATED, unanswered: 1 }],
  "it counts all receivers if it may not ask": [
    { replies: { PUBLISH: 3, PUBSUB: false } },
    { ...CREATED, unanswered: 3 },
  ],
  "a witness adds nothing to the subscribers": [
    { known: SAME, replies: subscribers(2) },
    { ...CREATED, unanswered: 2 },
  ],
  "a witness closes a server without subscribers": [{ known: SAME }, { ...CREATED, unanswered: 1 }],
  "so does a caller that may not publish, after a flush": [
    { isFlushed: true, replies: { PUBLISH: false, PUBSUB: false } },
    { ...CREATED, unanswered: 1 },
  ],
  "that caller leaves an unused server open": [{ replies: { PUBLISH: false, PUBSUB: false } }, CREATED],
  "a flushed server without subscribers is open to a new client": [{ isFlushed: true }, CREATED],
  "there is no roll call without channels": [{ known: SAME, channels: "" }, CREATED],
  "an existing marker starts none": [{ stored: {}, replies: subscribers(2) }, {}],
  "a passive caller leaves a missing marker alone": [{ known: SAME, isPassive: true }, null],
  "a passive caller updates an existing one": [{ stored: OTHER, isPassive: true }, restart(NOW - 500)],

  "an answer counts": [
    { stored: CALLING, answer: [1_020, "x"] },
    { ...CALLING, unanswered: 1, answers: "x," },
  ],
  "a repeated answer does not": [
    { stored: { ...CALLING, answers: "x," }, answer: [1_020, "x"] },
    { ...CALLING, answers: "x," },
  ],
  "nor does an answer to another call": [{ stored: CALLING, answer: [1_019, "x"] }, CALLING],
  "nor one to an open marker": [{ stored: { createdAt: 990 }, answer: [1_020, "x"] }, { createdAt: 990 }],
  "the last answer opens the marker": [
    { stored: { ...CALLING, unanswered: 1, answers: "x," }, answer: [1_020, "y"] },
    { createdAt: 990 },
  ],
  "an unanswered call is a loss from its start": [{ stored: EXPIRED }, GIVEN_UP],
  "an answer at the deadline is too late": [{ stored: { ...EXPIRED, unanswered: 1 }, answer: [NOW, "y"] }, GIVEN_UP],
  "an unanswered call keeps a loss that is as late": [
    { stored: { ...EXPIRED, ...failover(NOW - 30) } },
    { ...GIVEN_UP, cause: "failover" },
  ],
};

for (const [what, [situation, expected]] of Object.entries(TRANSITIONS))
  test(what, async () => assert.equal((await check(situation)).text, expected && markerText(expected)));

test("the reply describes the server, its last loss and the roll call", async () => {
  const { reply } = await check({ stored: { ...CALLING, ...failover(900) } });
  assert.deepEqual(reply, ["a -", micros(990), micros(900), "failover", "100500", "19500", "10500", "500000", ""]);
  assert.equal((await check({ stored: {} })).reply[5], "0");
  assert.equal((await check({ stored: {}, uptime: null })).reply[7], "1000500");
});

test("only an unanswered roll call is reported as a flush", async () => {
  const markers = [EXPIRED, { ...GIVEN_UP, ...failover(990) }, restart(100)];
  const causes = [];
  for (const stored of markers) causes.push((await check({ stored })).reply[3]);
  assert.deepEqual(causes, ["flush", "failover", "restart"]);
});

test("a replica and a marker of another format are refused", async () => {
  await assert.rejects(check({ replies: { "INFO replication": "role:slave" } }), /READONLY/);
  await assert.rejects(check({ stored: { answers: "and more" } }), /HOLDFAST_UNKNOWN_FORMAT/);
});

test("a refused write is reported and calls no roll, and an unchanged marker is not written", async () => {
  const replies = { SET: false, ...subscribers(1) };
  const { reply } = await check({ replies });
  assert.deepEqual([reply[5], reply[8]], ["0", "NOPERM"]);
  assert.equal((await check({ stored: {}, replies })).reply[8], "");
});

test("both kinds of marker are written although memory is full", async (t) => {
  await server.command("CONFIG", "SET", "maxmemory", 1);
  t.after(() => server.command("CONFIG", "SET", "maxmemory", 0));
  assert.equal((await check({})).text, markerText(CREATED));
  assert.equal((await evaluate(SWAP_MARKER, ["other"], ["", "new"]))[1], "new");
});

test("a master's marker is replaced only if it is unchanged and the server accepts the write", async () => {
  await server.command("FLUSHALL");
  const swap = (expected, text, replies) => evaluate(SWAP_MARKER, ["m"], [expected, text], replies);
  assert.deepEqual(await swap("", "first"), [micros(NOW), "first"]);
  for (const args of [
    ["", "second"],
    ["first", ""],
    ["first", "second", { SET: false }],
  ])
    assert.deepEqual([(await swap(...args))[1], await server.command("GET", "m")], ["first", "first"]);
});

const TOKEN = Number(micros(900));
const shared = (limit, weight) => ({ mode: "shared", limit, weight });

function encode(requestId, terms) {
  const client = { clientId: requestId, host: "h", pid: 1 };
  const request = leaseRequest("k", { requestId, client, ttlMs: 1_000, pendingTtlMs: 1_000, ...terms });
  return new ArgumentEncoder({ channel: "me" }, 800_000).request(request);
}

const run = (name, keys, args, replies) => evaluate(SCRIPTS[name], keys, args, { PUBLISH: 1, ...replies });
const request = (id, terms, replies) => run("request", ["k"], [encode(id, terms)], replies);
const release = (id) => run("release", ["k"], [`${id}\x001\0\0me`]);
const restore = (id, terms, { token = TOKEN, deadline = DEADLINE } = {}) =>
  run("restore", ["k", "m"], ["me", micros(deadline), encode(id, terms), token, 5_000]);
const isGranted = async (...args) => /^\d/.test(String(await request(...args)));

const RESTORES = {
  "a lock is restored while the marker is missing": [() => {}, {}, 1],
  "or closed": [() => server.command("SET", "m", markerText(CALLING)), {}, 1],
  "but not once it is open": [() => server.command("SET", "m", markerText({})), {}, 0],
  "a repeated restore succeeds": [() => restore("a", {}).then(() => server.command("SET", "m", "open")), {}, 1],
  "a request that has been granted again is not restored": [() => request("a", {}), {}, 0],
  "an exclusive lock is not restored beside a holder": [() => restore("b", shared(2), { token: 1 }), {}, 0],
  "nor after a later grant": [() => request("b", {}).then(() => release("b")), {}, 0],
  "a shared lock is not restored beside an exclusive one": [() => restore("b", {}), shared(2), 0],
  "nor after a steal": [() => request("b", { steal: true }).then(() => release("b")), shared(2), 0],
  "it is restored beside a later shared one": [() => restore("b", shared(2), { token: TOKEN + 1 }), shared(2), 1],
};

for (const [what, [prepare, terms, expected]] of Object.entries(RESTORES)) {
  test(what, async () => {
    await server.command("FLUSHALL");
    await prepare();
    assert.equal(await restore("a", terms), expected);
  });
}

test("one call restores several locks, each with its own token", async () => {
  await server.command("FLUSHALL");
  const items = ["a", "b"].flatMap((id, n) => [encode(id, shared(2)), TOKEN + n, 5_000]);
  assert.deepEqual(await run("restore", ["k", "k", "m"], ["me", micros(DEADLINE), ...items]), [1, 1]);
  assert.equal(await restore("b", shared(2), { token: TOKEN + 1, deadline: NOW }), 1);
});

test("nothing is restored from the deadline on", async () => {
  await server.command("FLUSHALL");
  assert.equal(await restore("a", {}, { deadline: NOW }), 0);
});

test("a restored lock lasts for its lease, and its successor has a higher token although the clock is behind", async () => {
  await server.command("FLUSHALL");
  await restore("a", {}, { token: Number(micros(2_000)) });
  assert.equal(await isGranted("b", { wait: false }, { TIME: [1_005, 499_000] }), false);
  assert.equal(Number(await request("c", {}, { TIME: [1_005, 501_000] })), Number(micros(2_000)) + 1);
});

for (const [what, holders, free] of [
  ["permits", [shared(4), shared(4), shared(4)], 1],
  ["weights", [shared(9, 2), shared(9), shared(9, 3)], 3],
  ["the lowest of different permits", [shared(9, 2), shared(6, 2), shared(9)], 1],
] as const) {
  test(`restored holders keep ${what}`, async () => {
    await server.command("FLUSHALL");
    for (const [n, terms] of holders.entries()) assert.equal(await restore(`h${n}`, terms, { token: TOKEN + n }), 1);
    let granted = 0;
    while (granted < 9 && (await isGranted(`r${granted}`, { ...shared(holders[0].limit), wait: false }))) granted++;
    assert.equal(granted, free);
  });
}
