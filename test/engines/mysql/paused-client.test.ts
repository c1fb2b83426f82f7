/** A client that stops in the middle of an exchange. Its silence is simulated by withholding its traffic. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { eventually, pause } from "../../../engine-kit/expect.ts";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { ask, counter, database, openTransaction, quietStoreOn, storeOn } from "./database.ts";

const server = database();

function isLocked(running, name) {
  return running
    .query("SELECT 1 FROM holdfast_names WHERE name = ? FOR UPDATE SKIP LOCKED", [name])
    .then((rows) => rows.length === 0);
}

/** The default timeouts of the server are a minute or more, and MariaDB's former one was ten seconds. */
async function assertFreed(running, name) {
  await eventually(20_000, "the client's row lock", () => isLocked(running, name));
  await eventually(8_000, "the end of the row lock", async () => !(await isLocked(running, name)));
}

const EXCHANGES = {
  "a renewal that finds a locked row": (store, held) => store.renew(held),
  "a batch that reaches its lock timeout": (store, held) =>
    Promise.all(held.map(({ name }) => store.request(ask(name, { steal: true })))),
};

for (const [title, exchange] of Object.entries(EXCHANGES)) {
  test(`a client that is paused after ${title} keeps no row lock`, async (t) => {
    const running = await server();
    const proxy = await startFaultProxy(running.port);
    t.after(() => proxy.close());
    const { store } = await storeOn(t, running, { url: running.url.replace(`:${running.port}/`, `:${proxy.port}/`) });
    const held = [ask(`${title} 1`), ask(`${title} 2`)];
    for (const each of held) await store.request(each);
    await openTransaction(t, running, `SELECT 1 FROM holdfast_names WHERE name = '${title} 2' FOR UPDATE`);
    proxy.set({ toClient: "stall" });
    exchange(store, held).catch(() => {});
    await assertFreed(running, held[0].name);
  });
}

test("a client that stops reading the results of a transaction keeps no row lock", async (t) => {
  const running = await server();
  // A Unix socket has a small, fixed buffer.
  const sockets = [];
  const relay = createServer((client) => {
    // With `onread`, `pause` stops reading at once.
    const onread = {
      buffer: Buffer.alloc(65_536),
      callback: (size, bytes) => void client.write(Buffer.from(bytes.subarray(0, size))),
    };
    const upstream = connect({ path: running.socketPath, onread }).on("error", () => {});
    sockets.push({ client, upstream });
    client.on("error", () => {}).pipe(upstream);
  }).listen(0, "127.0.0.1");
  await once(relay, "listening");
  const { store } = await storeOn(t, running, {
    url: running.url.replace(`:${running.port}/`, `:${relay.address().port}/`),
  });
  t.after(() => {
    relay.close();
    for (const { client, upstream } of sockets) for (const socket of [client, upstream]) socket.destroy();
  });
  const names = Array.from({ length: 16 }, (_, n) => `unread ${n}`);
  await Promise.all(names.map((name) => store.request(ask(name))));
  for (const { upstream } of sockets) upstream.pause();
  // These share one transaction, whose several hundred results are sent separately.
  for (const name of names) store.request(ask(name, { steal: true })).catch(() => {});
  await pause(200);
  await assertFreed(running, names[0]);
});

test("the short timeouts end with the transaction", async (t) => {
  const running = await server();
  const { store } = await quietStoreOn(t, running, { connections: 1 });
  await store.request(ask("restored", { steal: true }));
  const before = await counter(running, "Connections");
  await pause(1_500);
  await Promise.all([store.inspect("restored"), store.renew([ask("restored")])]);
  assert.equal(await counter(running, "Connections"), before);
});
