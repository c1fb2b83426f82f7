/**
 * What becomes of a request on a connection that Holdfast abandons, with every driver. packet-loss-long.test.ts has real
 * packet loss.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectTcp, createServer } from "node:net";
import { describe, test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { connect } from "../../src/index.ts";
import { longRows, sample } from "../support/extent.ts";
import { startStore } from "../support/stores.ts";
import { DRIVERS, verifiedUrl } from "./drivers.ts";

const withTransports = (subjects) => subjects.flatMap((each) => [`${each}, plain`, `${each}, tls`]);
const SUBJECTS = [
  ...sample(
    withTransports([
      "redis, url",
      "redis, ioredis",
      "redis, ioredis5",
      "redis, redis",
      "redis, redis5",
      "redis, redis4",
    ]),
    2,
  ),
  ...sample(withTransports(["postgres, url", "postgres, postgres.js", "mysql, url"]), 2),
  ...longRows([...withTransports(["postgres, postgres.js 3"]), "redis, thread, plain", "redlock, url, plain"]),
];

/** Whether Node reports TLS sockets on its diagnostics channel, which is how Holdfast finds those of node-redis. */
function reportsTlsSockets() {
  const [major, minor] = process.versions.node.split(".").map(Number);
  return major > 24 || (major === 24 && minor >= 2) || (major === 22 && minor >= 17);
}

/** A proxy that can hold back what its open connections send, and deliver it even after a reset. */
async function startRelay(port) {
  const links = new Set();
  const server = createServer((near) => {
    const far = connectTcp(port, "127.0.0.1").on("error", () => {});
    const link = { near, far, held: undefined, wasReset: false };
    links.add(link);
    near.on("data", (data) => (link.held ? link.held.push(data) : far.write(data)));
    near.on("error", ({ code }) => (link.wasReset = code === "ECONNRESET"));
    near.on("close", () => link.held || far.end());
    far.on("data", (data) => near.writable && near.write(data));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    port: server.address().port,
    hold: () => [...links].filter(({ near }) => !near.destroyed).map((link) => Object.assign(link, { held: [] })),
    close() {
      for (const { near, far } of links) for (const socket of [near, far]) socket.destroy();
      server.close();
    },
  };
}

describe("an abandoned connection is reset, and its request is withdrawn when it arrives", { concurrency: 4 }, () => {
  for (const subject of SUBJECTS) {
    test(subject, async (t) => {
      const [engine, driver, transport] = subject.split(", ");
      const store = await startStore(engine, transport === "tls" ? { tls: true } : {});
      const relays = await Promise.all(store.servers.map(({ port }) => startRelay(port)));
      const direct = verifiedUrl(store);
      const url = store.servers.reduce((text, { port }, n) => text.replace(`:${port}`, `:${relays[n].port}`), direct);
      const observer = await connect(direct);
      const { target, close } = await DRIVERS[driver](url);
      const locks = await connect(target, { storeWaitMs: 60_000 });
      t.after(async () => {
        await Promise.all([locks.close(), observer.close()]);
        await close?.();
        for (const relay of relays) relay.close();
        await store.stop();
      });
      await locks.request("order", () => {});
      // Holdfast must not close the application's client, so it first has to replace that with its own connection.
      if (engine === "redis" && close !== undefined) {
        relays[0].hold();
        await locks.query({ name: "order" });
      }

      const links = relays.flatMap((relay) => relay.hold());
      const token = await locks.request("order", (lock) => lock.token);
      // The manual states this limit. The connection is closed normally, and the request must still be withdrawn.
      const cannotReset = driver.startsWith("redis") && transport === "tls" && !reportsTlsSockets();
      const isAbandoned = ({ near, wasReset }) => (cannotReset ? near.destroyed : wasReset);
      await eventually(30_000, cannotReset ? "a close" : "a reset", () => links.some(isAbandoned));
      const abandoned = links.filter(isAbandoned);
      const responses = abandoned.map(({ far }) => Promise.race([once(far, "data"), once(far, "close")]));
      for (const { far, held } of abandoned) if (!far.destroyed) far.write(Buffer.concat(held));
      await Promise.all(responses.filter((_, index) => !abandoned[index].far.destroyed));
      // The lease is longer than this wait.
      const next = await observer.request("order", { waitMs: 20_000 }, (lock) => lock.token);
      assert.ok(next > token);
    });
  }
});
