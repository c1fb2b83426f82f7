/** A copy of a steal can arrive on an abandoned connection long after the call has ended. A second store sends that copy. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LeaseEngine } from "../../../src/core/lease/lease-engine.ts";
import { resolveOptions } from "../../../src/engines/redis/options.ts";
import { RedisStore } from "../../../src/engines/redis/store.ts";
import { connect, EngineUnavailableError } from "../../../src/index.ts";
import { eventually, incident, locksOn, requestFor, server, storeOn, within } from "./stage.ts";

const STEAL = { steal: true, wait: false };
const tokensOf = async (store, name) => (await store.inspect(name)).map(({ token }) => token);

test("a late copy of a steal does not steal again", async (t) => {
  const { url } = await server(t);
  const [store, late] = await Promise.all([storeOn(t, url), storeOn(t, url)]);
  for (const first of ["free", "held"]) {
    for (const end of ["release", "withdraw", "steal"]) {
      const name = `${first} ${end}`;
      if (first === "held") await store.request(requestFor(name, "victim"));
      const steal = requestFor(name, "thief", STEAL);
      const { token } = await store.request(steal);
      assert.equal((await late.request(steal)).token, token, "a retry finds its own grant");
      if (end !== "steal") await store[end](name, "thief");
      const next = await store.request(requestFor(name, "next", { steal: end === "steal" }));
      const answer = await late.request(steal);
      assert.deepEqual(await tokensOf(store, name), [next.token], name);
      assert.equal(answer.state, "gone", name);
    }
  }
});

test("a steal that arrives only after the call has failed has no effect", async (t) => {
  const { url } = await server(t);
  const options = resolveOptions({ url, commandTimeoutMs: 60_000, connectTimeoutMs: 60_000 });
  const withdrawn = Promise.withResolvers();
  let delayed;
  class DelayingStore extends RedisStore {
    async request(request) {
      delayed = request;
      throw new EngineUnavailableError("no reply");
    }
    withdraw(...args) {
      return super.withdraw(...args).then(withdrawn.resolve);
    }
  }
  const locks = await connect(new LeaseEngine(new DelayingStore(options), options.clock));
  t.after(() => locks.close());
  await assert.rejects(locks.request("name", { steal: true }, assert.fail), EngineUnavailableError);
  await withdrawn.promise;
  const store = await storeOn(t, url);
  const next = await store.request(requestFor("name", "next"));
  await store.request(delayed);
  assert.deepEqual(await tokensOf(store, "name"), [next.token]);
});

test("a steal and a request that share a command keep their order", async (t) => {
  const store = await storeOn(t, (await server(t)).url);
  const requests = [{ wait: false }, STEAL, { wait: false }].map((terms, n) => requestFor("name", `id ${n}`, terms));
  // The first request delays the others, and its release leaves the name free for their command.
  await store.request(requestFor("other", "loads the script", STEAL));
  await store.release("other", "loads the script");
  const first = store.request(requests[0]);
  const released = store.release("name", "id 0");
  const answers = await Promise.all([first, ...requests.slice(1).map((request) => store.request(request))]);
  await released;
  assert.deepEqual(
    answers.map(({ state }) => state),
    ["held", "held", "busy"],
  );
});

test("the record of a name's steals is bounded and expires", async (t) => {
  const redis = await server(t, { clock: true });
  const store = await storeOn(t, redis.url);
  const steal = (n) => requestFor("name", String(1e6 + n), STEAL);
  for (let n = 0; n < 1_100; n++) {
    await store.request(steal(n));
    await store.release("name", steal(n).requestId);
  }
  assert.equal((await store.request(steal(100))).state, "gone");
  assert.ok((await redis.command("HSTRLEN", "holdfast:{name}", "!steals")) < 8_100);
  await redis.setClockOffset(16 * 60_000);
  await store.inspect("name");
  assert.equal(await redis.command("TYPE", "holdfast:{name}"), "string");
});

test(
  "a steal that too few replicas acknowledge fails and is withdrawn",
  incident(async (t) => {
    const locks = await locksOn(t, await server(t), { minReplicas: 1, replicaTimeoutMs: 10 });
    const stealing = locks.request("name", { steal: true }, assert.fail);
    await assert.rejects(within("the steal", stealing), /fewer than 1 replicas/);
    await eventually("the lock is free", async () => (await locks.query()).held.length === 0);
  }),
);
