/** A command that ignores SIGTERM is killed just before the lease expires. The margin is widest with a long lease. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { startRedis } from "../../servers/redis.ts";
import { connect } from "../../src/index.ts";
import { holdfast, lives, pause } from "./command-line.ts";

requireFacility("linux");

describe("a suspended holdfast", { concurrency: true }, () => {
  for (const flags of [[], ["--foreground"]]) {
    test(`its command is killed before the next holder starts ${flags.join(" ")}`, async () => {
      const server = await startRedis();
      const locks = await connect(server.url);
      try {
        const line = "trap '' TERM; echo $$; exec sleep 300";
        const holder = holdfast(["run", "a", "--url", server.url, "--ttl", "90s", ...flags, "-c", line]);
        const command = await holder.commandPid();
        holder.child.kill("SIGSTOP");
        await locks.request("a", () => assert(!lives(command)));
        holder.child.kill("SIGCONT");
        assert.equal((await holder.finished).code, 70);
      } finally {
        await locks.close();
        await server.stop();
      }
    });
  }
});

/** COMMAND reports SIGTERM and continues. Its holder is partitioned from the store as soon as it has started. */
async function partitioned(t, words) {
  const server = await startRedis();
  const [proxy, locks] = [await startFaultProxy(server.port), await connect(server.url)];
  t.after(async () => {
    await locks.close();
    await Promise.all([proxy.close(), server.stop()]);
  });
  const url = server.url.replace(`:${server.port}`, `:${proxy.port}`);
  const line = "trap 'echo stopping' TERM; trap 'exit 0' USR1; echo $$; while :; do sleep 1; done";
  const holder = holdfast([...words, "a", "--url", url, "-c", line]);
  const command = await holder.commandPid();
  proxy.set({ toServer: "stall" });
  return { proxy, locks, holder, command };
}

describe("late in an outage, with the default lease", { concurrency: true }, () => {
  for (const words of [["run"], ["lead"], ["run", "--foreground"]]) {
    for (const signal of ["SIGKILL", "SIGSTOP"]) {
      test(`${words.join(" ")}: after ${signal}, the command ends before the next holder starts`, async (t) => {
        const { locks, holder, command } = await partitioned(t, words);
        await holder.shows(/stopping/);
        await pause(3_000);
        holder.child.kill(signal);
        await locks.request("a", () => assert(!lives(command)));
      });
    }

    test(`${words.join(" ")}: a renewal saves the command`, async (t) => {
      const { proxy, locks, holder, command } = await partitioned(t, words);
      // Holdfast gives up when the store's lease has 5.8 seconds left.
      await pause((await locks.query({ name: "a" })).held[0].remainingMs - 7_000);
      proxy.set({ toServer: "pass" });
      await pause(7_000);
      process.kill(command, "SIGUSR1");
      const { code, stdout } = await holder.finished;
      assert.deepEqual([code, stdout], [0, `${command}\n`]);
    });
  }
});
