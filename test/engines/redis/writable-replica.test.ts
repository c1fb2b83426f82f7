/** A replica with `replica-read-only no` runs every script, but its master never sees the result. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startReplicatedRedis } from "../../../servers/redis-topologies.ts";
import { REDIS_LOGIN } from "../../../servers/redis.ts";
import { connect } from "../../../src/index.ts";

test("it is refused, or causes a warning where INFO is denied", async (t) => {
  const group = await startReplicatedRedis(1, { settings: ["replica-read-only no"] });
  t.after(() => group.stop());
  const [replica] = group.replicas;
  await assert.rejects(connect(replica.url), { message: /is a replica/ });

  const warn = t.mock.method(process, "emitWarning", () => {});
  const codes = () => warn.mock.calls.map((call) => call.arguments[1].code);
  for (const server of [group.master, replica]) await server.command("ACL", "SETUSER", REDIS_LOGIN.username, "-info");
  await (await connect(`${group.master.url}?evictionProtection=false`)).close();
  assert.deepEqual(codes(), []);
  await (await connect(`${replica.url}?evictionProtection=false`)).close();
  assert.deepEqual(codes(), ["HOLDFAST_REDIS_REPLICA"]);
});
