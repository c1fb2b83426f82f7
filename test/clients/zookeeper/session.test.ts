/** A session on one real server: restarts, freezes, dropped connections, lost replies and expiry. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../../engine-kit/expect.ts";
import { requireFacility } from "../../../servers/facilities.ts";
import { startFaultProxy, type FaultProxy } from "../../../servers/fault-proxy.ts";
import { startZooKeeper, type ZooKeeperServer } from "../../../servers/zookeeper.ts";
import {
  ConnectionLossError,
  type SessionState,
  type WatchEvent,
  ZooKeeper,
} from "../../../src/clients/zookeeper/index.ts";

requireFacility("posix");

let server: ZooKeeperServer;
/** Another session, connected without a proxy. */
let witness: ZooKeeper;

before(async () => {
  server = await startZooKeeper({ anonymous: true });
  witness = await ZooKeeper.connect(server.address, { sessionTimeoutMs: 60_000 });
});

after(async () => {
  await witness.close();
  await server.stop();
});

interface Proxied {
  readonly zk: ZooKeeper;
  readonly proxy: FaultProxy;
  readonly states: SessionState[];
}

async function proxied(
  options: Parameters<typeof ZooKeeper.connect>[1],
  use: (each: Proxied) => Promise<void>,
): Promise<void> {
  const proxy = await startFaultProxy(server.port);
  const zk = await ZooKeeper.connect(proxy.address, { sessionTimeoutMs: 60_000, ...options });
  const states: SessionState[] = [];
  zk.onState((state) => states.push(state));
  try {
    await use({ zk, proxy, states });
  } finally {
    await zk.close();
    await proxy.close();
  }
}

const until = (condition, withinMs = 45_000) => eventually(withinMs, String(condition), condition);

test("a session, its nodes and its watches survive a restart of the server; requests wait for it", async () => {
  const zk = await ZooKeeper.connect(server.address, { sessionTimeoutMs: 60_000 });
  try {
    const { id } = zk.session;
    await zk.create("/survivor", "", { mode: "ephemeral" });
    await witness.create("/survivor-watched");
    const events: WatchEvent[] = [];
    await zk.getData("/survivor-watched", { watch: (event) => events.push(event) });
    const states: SessionState[] = [];
    zk.onState((state) => states.push(state));
    await server.kill();
    await until(() => zk.state === "suspended");
    const waiting = zk.setData("/survivor", "later");
    await server.restart();
    assert.equal((await waiting).version, 1);
    assert.equal(zk.session.id, id);
    assert.deepEqual(states, ["suspended", "connected"]);
    assert.equal((await witness.exists("/survivor"))?.ephemeralOwner, id);
    await witness.setData("/survivor-watched", "x");
    await until(() => events.length > 0);
    assert.deepEqual(events, [{ type: "changed", path: "/survivor-watched" }]);
  } finally {
    await zk.close();
  }
});

test("incident 142: the client reconnects when a starting server accepts a connection and never responds", async () => {
  await proxied({}, async ({ proxy, states }) => {
    proxy.set({ toClient: "drop" });
    proxy.reset();
    await sleep(500);
    proxy.set({ toClient: "pass" });
    await until(() => states.at(-1) === "connected", 30_000);
    assert.deepEqual(states, ["suspended", "connected"]);
  });
});

test("incident 53: the client recovers from a connection dropped at any byte of a packet", async () => {
  await witness.create("/cut", Buffer.alloc(300, 65));
  await proxied({}, async ({ zk, proxy }) => {
    const { id } = zk.session;
    for (let byte = 0; byte < 420; byte += 13) {
      proxy.set({ cutToClientAfter: 41 + byte }); // the connect response has 41 bytes
      proxy.reset();
      const reads = await Promise.allSettled([zk.getData("/cut"), zk.getData("/cut")]);
      proxy.set({ cutToClientAfter: Infinity });
      for (const read of reads) {
        if (read.status === "fulfilled") assert.deepEqual(read.value.data, Buffer.alloc(300, 65));
        else assert.equal(read.reason.code, "CONNECTION_LOSS");
      }
      assert.equal((await zk.getData("/cut")).data.length, 300);
    }
    assert.equal(zk.session.id, id);
  });
});

test("a lost reply is reported as an unknown outcome", async () => {
  await proxied({}, async ({ zk, proxy }) => {
    proxy.set({ toClient: "drop" });
    const created = zk.create("/lost-reply", "", { mode: "ephemeral" });
    const read = zk.exists("/lost-reply");
    await until(async () => (await witness.exists("/lost-reply")) !== null);
    proxy.set({ toClient: "pass" });
    proxy.reset();
    await assert.rejects(created, (error) => {
      assert.ok(error instanceof ConnectionLossError);
      assert.equal(error.outcome, "unknown");
      return true;
    });
    assert.equal((await read)?.ephemeralOwner, zk.session.id, "a read is sent again");
  });
});

test("incident 54: a frozen server is detected, and afterwards the session continues or reports its expiry", async () => {
  const zk = await ZooKeeper.connect(server.address, { sessionTimeoutMs: 3_000, connectTimeoutMs: 60_000 });
  try {
    server.freeze();
    await until(() => zk.state === "suspended");
    // A request waits for a connection only while the session is valid, so it cannot hang.
    const waitingMs = performance.now();
    await assert.rejects(zk.create("/never"), { code: "CONNECTION_LOSS", outcome: "not-applied" });
    const tookMs = performance.now() - waitingMs;
    assert.ok(tookMs > 1_500, `${tookMs} ms`);
    assert.ok(zk.remainingMs() <= 0);
    server.thaw();
    await until(() => zk.state === "connected" || zk.state === "expired");
    if (zk.state === "connected") await zk.getData("/zookeeper");
    else await assert.rejects(zk.getData("/zookeeper"), { code: "SESSION_EXPIRED" });
    assert.equal(await witness.exists("/never"), null);
  } finally {
    server.thaw();
    await zk.close();
  }
});

function startProgram(...args: string[]): {
  lines: string[];
  child: ReturnType<typeof spawn>;
  ended: Promise<number | null>;
} {
  const program = new URL("session-program.ts", import.meta.url).pathname;
  const child = spawn(process.execPath, [program, ...args], { stdio: ["ignore", "pipe", "inherit"] });
  const lines: string[] = [];
  createInterface({ input: child.stdout }).on("line", (line) => lines.push(line));
  const ended = new Promise<number | null>((resolve) => void child.once("close", (status) => resolve(status)));
  return { lines, child, ended };
}

test("incident 26: a client paused for longer than the timeout reports the expiry", async () => {
  const { lines, child, ended } = startProgram(server.address, "4000", "");
  try {
    await until(() => lines.includes("ready"), 30_000);
    child.kill("SIGSTOP");
    await until(async () => (await witness.exists(lines[0] ?? "")) === null);
    child.kill("SIGCONT");
    await until(() => lines.includes("SessionExpiredError"));
    assert.ok(lines.includes("expired"));
  } finally {
    child.kill("SIGKILL");
    await ended;
  }
});

test("a session survives a pause shorter than the timeout", async () => {
  const { lines, child, ended } = startProgram(server.address, "30000", "");
  try {
    await until(() => lines.includes("ready"), 30_000);
    child.kill("SIGSTOP");
    await sleep(1_000);
    child.kill("SIGCONT");
    await sleep(1_000);
    assert.notEqual(await witness.exists(lines[0] ?? ""), null);
    assert.ok(!lines.includes("expired"));
  } finally {
    child.kill("SIGKILL");
    await ended;
  }
});

test("a session keeps the process alive; after unref, only requests do", async () => {
  const kept = startProgram(server.address, "4000", "");
  const free = startProgram(server.address, "4000", "unref");
  try {
    await until(() => kept.lines.includes("ready"), 30_000);
    assert.equal(await free.ended, 0);
    assert.equal(free.lines.at(-1), "answered");
    await sleep(1_000);
    assert.equal(kept.child.exitCode, null);
  } finally {
    kept.child.kill("SIGKILL");
    await kept.ended;
  }
  for (const [path = ""] of [kept.lines, free.lines]) await until(async () => (await witness.exists(path)) === null);
});

test("4,000 watches are restored after a reconnect, and missed events are delivered", async () => {
  await witness.create("/watches");
  const names = Array.from({ length: 4_000 }, (_, n) => `/watches/a-name-of-some-length-${n}`);
  await Promise.all(names.map((name) => witness.create(name)));
  await proxied({ sessionTimeoutMs: 60_000 }, async ({ zk, proxy, states }) => {
    const changed = new Set<string>();
    const gone = new Set<string>();
    const watch = ({ type, path }: WatchEvent): void => void (type === "changed" ? changed : gone).add(path);
    await Promise.all(names.map((name, n) => (n % 2 === 0 ? zk.getData(name, { watch }) : zk.exists(name, { watch }))));
    assert.equal(zk.watchCount, 4_000);
    proxy.set({ refuse: true });
    proxy.reset();
    await until(() => zk.state === "suspended");
    await Promise.all(names.slice(0, 1_000).map((name) => witness.setData(name, "x")));
    await Promise.all(names.slice(1_000, 2_000).map((name) => witness.delete(name)));
    proxy.set({ refuse: false });
    await until(() => zk.state === "connected");
    await until(() => changed.size === 1_000 && gone.size === 1_000);
    assert.equal(zk.watchCount, 2_000);
    await Promise.all(names.slice(2_000).map((name) => witness.setData(name, "x")));
    await until(() => changed.size === 3_000);
    assert.equal(zk.watchCount, 0);
    assert.deepEqual(states, ["suspended", "connected"]);
  });
});

test("persistent watches are restored and receive a missed event", async () => {
  await witness.create("/persistent");
  await proxied({}, async ({ zk, proxy }) => {
    const events: string[] = [];
    await zk.addWatch("/persistent", ({ type, path }) => events.push(`${type} ${path}`), { recursive: true });
    proxy.reset();
    await until(() => events.length === 1);
    // The read that "missed" asks for. It follows the request that restores the watch, which another session could overtake.
    assert.deepEqual((await zk.getChildren("/persistent")).children, []);
    await witness.create("/persistent/child");
    await until(() => events.length === 2);
    assert.deepEqual(events, ["missed /persistent", "created /persistent/child"]);
  });
});

test("credentials are sent again after a reconnect", async () => {
  await proxied({ auth: [{ scheme: "digest", secret: "a:b" }] }, async ({ zk, proxy, states }) => {
    await zk.addAuth({ scheme: "digest", secret: "late:b" });
    await zk.create("/mine", "x");
    proxy.reset();
    await until(() => states.length === 2);
    assert.equal((await zk.getData("/mine")).data.toString(), "x");
    const ids = (await zk.whoAmI()).filter(({ scheme }) => scheme === "digest");
    assert.equal(ids.length, 2);
  });
});

test("resuming a session requires its id and password", async () => {
  await proxied({}, async ({ zk: first, proxy }) => {
    const { id, password } = first.session;
    await first.create("/taken-over", "", { mode: "ephemeral" });
    const wrong = Buffer.from(password);
    wrong[0] = (wrong[0] ?? 0) ^ 1;
    await assert.rejects(ZooKeeper.connect(server.address, { session: { id, password: wrong } }), {
      code: "SESSION_EXPIRED",
    });
    await assert.rejects(ZooKeeper.connect(server.address, { session: { id: id + 1n, password } }), {
      code: "SESSION_EXPIRED",
    });
    proxy.set({ refuse: true }); // otherwise the first client would reconnect and take the session back
    const second = await ZooKeeper.connect(server.address, { session: { id, password } });
    assert.equal(second.session.id, id);
    first.sync().catch(() => {}); // the server may leave the old socket open until it is used
    await until(() => first.state === "suspended");
    assert.notEqual(await witness.exists("/taken-over"), null);
    await second.close();
    proxy.set({ refuse: false });
    await until(() => first.state === "expired");
  });
});

test("incident 5: connect rejects in time if the server is unreachable", async () => {
  const nobody = await startFaultProxy(1);
  const silent = await startFaultProxy(server.port);
  silent.set({ toClient: "drop" });
  await assert.rejects(ZooKeeper.connect(`${nobody.address},127.0.0.1:1`, { connectTimeoutMs: 700 }), {
    code: "UNREACHABLE",
    message: /no ZooKeeper server responded within 700 ms/,
  });
  await assert.rejects(ZooKeeper.connect(silent.address, { connectTimeoutMs: 700, sessionTimeoutMs: 1_000 }), {
    code: "UNREACHABLE",
  });
  const aborted = ZooKeeper.connect(silent.address, { signal: AbortSignal.timeout(200) });
  await assert.rejects(aborted, { name: "TimeoutError" });
  await assert.rejects(ZooKeeper.connect(server.address, { signal: AbortSignal.abort(new Error("no")) }), /no/);
  await nobody.close();
  await silent.close();
});

test("an oversized reply fails its request, and the session continues", async () => {
  await proxied({ maxReplyBytes: 2_000 }, async ({ zk }) => {
    const { id } = zk.session;
    await zk.create("/large-reply", Buffer.alloc(10_000));
    const read = zk.getData("/large-reply");
    const behind = zk.exists("/large-reply");
    await assert.rejects(read, { code: "PACKET_TOO_LARGE" });
    assert.equal((await behind)?.dataLength, 10_000);
    assert.equal(zk.session.id, id);
  });
});
