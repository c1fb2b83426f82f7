/** Later waiters pass one whose process is no longer subscribed. They must not pass each other. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, requestFor, server, storeOn } from "./stage.ts";

test("a reader that passes a crashed waiter does not also pass a running writer", async (t) => {
  const redis = await server(t);
  const [store, crashed] = await Promise.all([storeOn(t, redis.url), storeOn(t, redis.url)]);
  const reader = { mode: "shared", limit: Infinity };
  const subscribers = async () => (await redis.command("PUBSUB", "CHANNELS")).length;
  await store.request(requestFor("name", "holder", reader));
  await store.request(requestFor("name", "first writer"));
  await crashed.request(requestFor("name", "crashed reader", reader));
  await store.request(requestFor("name", "writer"));
  await store.request(requestFor("name", "reader", reader));
  await eventually("both subscribe", async () => (await subscribers()) === 2);
  await crashed.close();
  await eventually("the subscription ends", async () => (await subscribers()) === 1);
  await store.withdraw("name", "first writer");
  const pending = (await store.inspect("name")).filter(({ token }) => token === null);
  assert.deepEqual(
    pending.map(({ client }) => client.clientId),
    ["writer", "reader"],
  );
});
