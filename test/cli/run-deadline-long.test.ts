/** A command that ignores SIGTERM is killed just before the lease expires. The margin is widest with a long lease. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { requireFacility } from "../../servers/facilities.ts";
import { startRedis } from "../../servers/redis.ts";
import { connect } from "../../src/index.ts";
import { holdfast, lives } from "./command-line.ts";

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
