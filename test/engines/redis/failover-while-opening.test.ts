/** A client checks each new connection only once it has opened. Its first connection can be replaced before that. */
import { test } from "node:test";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { REDIS_AUTH } from "../../../servers/redis.ts";
import { ServerRecovery } from "../../../src/engines/redis/recovery/server.ts";
import { Wakeups } from "../../../src/engines/redis/wakeups.ts";
import { assertPaused } from "./recovery-stage.ts";
import { eventually, locksOn, server } from "./stage.ts";

test("the first server's check does not cover a grant of its successor", async (t) => {
  const [first, second] = await Promise.all([server(t), server(t)]);
  // Otherwise a missing marker would cause further checks.
  for (const each of [first, second]) await (await locksOn(t, each)).close();
  const route = await startFaultProxy(first.port);
  t.after(() => route.close());

  const checks = t.mock.method(ServerRecovery.prototype, "open").mock;
  const subscribe = Reflect.get(Wakeups.prototype, "open");
  t.mock.method(Wakeups.prototype, "open", async function (redis, ...rest) {
    await subscribe.call(this, redis, ...rest);
    await eventually("the marker is being checked", () => checks.callCount() > 0);
    await checks.calls[0].result;
    route.moveTo(second.port);
    await first.command("CLIENT", "KILL", "TYPE", "normal");
    await eventually("the client has reconnected", async () => {
      await redis.serverCommand(["ping"]).catch(() => {});
      return redis.hasReconnected;
    });
    // A later connection would be checked.
    await eventually(
      "the subscription has followed",
      async () => (await second.command("PUBSUB", "CHANNELS")).length > 1,
    );
  });
  await assertPaused(await locksOn(t, `redis://${REDIS_AUTH}${route.address}`), "a", "failover");
});
