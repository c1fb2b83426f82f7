/** Markers on three real nodes that miss writes and lose data. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, rejectsWith } from "../../../engine-kit/expect.ts";
import { MAX_MARKER_TTL_MS } from "../../../src/core/contract/markers.ts";
import { redlock } from "../../../src/engines/redlock/index.ts";
import { mayVote, threeNodes } from "./deployment.ts";

const CLIENT = { clientId: "id", host: "web|1 ✓", pid: 7 };
const KEY = "holdfast:redlock:marker:job";

async function setUp(t, maxTtlMs = 60_000) {
  const { servers } = await threeNodes(t, { maxTtlMs });
  const engine = redlock({ urls: servers.map(({ url }) => url), maxTtlMs, nodeTimeoutMs: 3_000 });
  await engine.open();
  t.after(() => engine.close());
  const { markers } = engine;
  await eventually(30_000, "the marker is on every node", async () => {
    await markers.set("job", MAX_MARKER_TTL_MS, CLIENT);
    return (await Promise.all(servers.map((server) => server.command("EXISTS", KEY)))).every(Boolean);
  });
  return { servers, markers };
}

test("a node that missed a deletion does not restore the marker, and a later set wins", async (t) => {
  const { servers, markers } = await setUp(t);
  assert.deepEqual((await markers.get("job")).client, CLIENT);
  assert.equal(await markers.get("other"), null);
  const stale = await servers[0].command("GET", KEY);
  await markers.delete("job");
  assert.ok((await servers[1].command("PTTL", KEY)) > 2 ** 31, "the deletion lasts as long as the marker");
  await servers[0].command("SET", KEY, stale, "KEEPTTL");
  await servers[2].kill();
  assert.equal(await markers.get("job"), null);
  await markers.set("job", 600_000, CLIENT);
  assert.notEqual(await markers.get("job"), null);
});

test("an emptied node is no evidence that a marker is absent", async (t) => {
  const { servers, markers } = await setUp(t);
  await servers[0].command("DEL", KEY);
  await servers[1].command("FLUSHALL");
  await servers[2].kill();
  await rejectsWith("ENGINE_UNAVAILABLE", markers.get("job"));
});

test("a marker that is never read survives an empty restart of each node in turn", async (t) => {
  const { servers, markers } = await setUp(t, 200);
  for (const server of servers) {
    await server.restartEmpty();
    await eventually(30_000, "the node votes again", () => markers.get("other").then(() => mayVote(server)));
  }
  assert.deepEqual((await markers.get("job")).client, CLIENT);
});
