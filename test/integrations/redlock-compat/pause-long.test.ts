/** The errors of `holdfast/redlock` distinguish the pause after a restart from a busy resource. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Redis } from "ioredis";
import { eventually, rejection } from "../../../engine-kit/expect.ts";
import { startRedis } from "../../../servers/redis.ts";
import { Redlock } from "../../../src/integrations/redlock-compat/index.ts";
import { Redlock as Redlock4 } from "../../../src/integrations/redlock-compat/redlock4.ts";

const DURATION_MS = 50_000;
const NO_QUORUM = "The operation was unable to achieve a quorum during its retry window.";
const PAUSED = " Locking is paused for all resources: ";

/** The concurrent failures of each API, with and without a wait, and the messages that `redlock` gives them. */
function failuresOn(clients) {
  return Promise.all(
    [2, 0].flatMap((retryCount) => {
      const settings = { retryCount, retryDelay: 50, retryJitter: 0 };
      const redlock = new Redlock(clients, settings).on("error", () => {});
      const exceeded = `Exceeded ${retryCount} attempts to lock the resource "a".`;
      return [
        [NO_QUORUM, redlock.acquire(["a"], DURATION_MS)],
        [NO_QUORUM, redlock.using(["a"], DURATION_MS, async () => {})],
        [exceeded, redlock.lock("a", DURATION_MS)],
        [exceeded, new Redlock4(clients, settings).lock("a", DURATION_MS)],
      ].map(async ([usual, locking]) => ({ usual, error: await rejection(locking) }));
    }),
  );
}

void describe("pause", { concurrency: true }, () => {
  for (const count of [1, 3]) {
    void test(`with ${count} servers, only the error of a pause extends the usual message`, async (t) => {
      const servers = await Promise.all(Array.from({ length: count }, () => startRedis()));
      const clients = servers.map(({ adminUrl }) => new Redis(adminUrl).on("error", () => {}));
      t.after(async () => {
        for (const client of clients) client.disconnect();
        await Promise.all(servers.map((server) => server.stop()));
      });
      await new Redlock(clients).acquire(["a"], DURATION_MS);
      for (const { usual, error } of await failuresOn(clients))
        assert.deepEqual([error.message, error.cause.name], [usual, "ResourceLockedError"]);

      await Promise.all(servers.map((server) => server.kill()));
      await Promise.all(servers.map((server) => server.restartEmpty()));
      const probe = new Redlock(clients, { retryCount: 0 }).on("error", () => {});
      await eventually(30_000, "the pause", async () =>
        (await rejection(probe.acquire(["a"], DURATION_MS))).message.includes(PAUSED),
      );
      for (const { usual, error } of await failuresOn(clients)) {
        assert.equal(error.cause.name, "EngineUnavailableError");
        assert.equal(error.message, (usual as string) + PAUSED + error.cause.message);
      }
    });
  }
});
