/** A program that closes backends while the server on the given port is silent, and fails if they leave anything. */
import assert from "node:assert/strict";
import { subscribe } from "node:diagnostics_channel";
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { mongodbUrl } from "../../../servers/mongodb.ts";
import { MongodbBackend } from "../../../src/engines/mongodb/backend.ts";
import { resolveOptions } from "../../../src/engines/mongodb/options.ts";

const sockets = [];
subscribe("net.client.socket", ({ socket }) => sockets.push(socket));
const timers = () => process.getActiveResourcesInfo().filter((type) => type === "Timeout").length;

async function subscribed(backend) {
  await backend.open(crypto.randomUUID());
  await new Promise((resolve) => backend.watch("closing", resolve));
}

const OUTAGES = {
  none: subscribed,
  "before the first handshake": (_, proxy) => proxy.set({ toClient: "drop" }),
  "during the login": (_, proxy) => proxy.set({ lose: (bytes) => bytes.includes(",i=") || bytes.includes("v=") }),
  "with a cursor": (backend, proxy) => subscribed(backend).then(() => proxy.set({ toClient: "drop" })),
  async "after a reset"(backend, proxy) {
    await subscribed(backend);
    proxy.set({ toClient: "drop" });
    proxy.reset();
  },
};

const leaks = [];
for (const [outage, begin] of Object.entries(OUTAGES)) {
  const proxy = await startFaultProxy(Number(process.argv[2]));
  const timersBefore = timers();
  const backend = new MongodbBackend(resolveOptions({ url: mongodbUrl([proxy]) }));
  await begin(backend, proxy);
  for (let n = 0; n < 30; n++) backend.read(`closing ${n}`).catch(() => {});
  await sleep(1_000);
  await Promise.race([backend.close(), sleep(5_000, undefined, { ref: false })]);
  await sleep(500);
  const open = sockets.filter((socket) => !socket.destroyed && socket.remotePort === proxy.port).length;
  if (open > 0 || timers() > timersBefore) leaks.push(`${outage}: ${open} sockets, ${timers() - timersBefore} timers`);
  await proxy.close();
}
assert.deepEqual(leaks, []);
