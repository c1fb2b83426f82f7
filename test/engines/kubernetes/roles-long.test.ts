/** Variants of a Role that is limited by `resourceNames`. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { MAIN } from "../../built.ts";
import { ELECTION_ROLE, problems, stage, until } from "./stage.ts";

const NAME = "feed-poller";

void describe("a limited Role", { concurrency: 4 }, () => {
  test("holdfast lead creates the Lease and takes over without a warning, and an observer follows", async (t) => {
    const { inPod, open, requestsWithStatus, url } = await stage(t, [], ELECTION_ROLE);
    const locks = await open();
    const denied = requestsWithStatus(403);
    const lead = () => inPod(MAIN, "lead", NAME, "-q", "--url", url, "--", process.execPath, "-p", "'led'");
    assert.deepEqual({ ...(await lead()) }, { stdout: "led\n", stderr: "" });
    const leaders = locks.election(NAME).observe({ signal: t.signal })[Symbol.asyncIterator]();
    assert.equal((await leaders.next()).value, null);
    const term = await locks.election(NAME).campaign();
    assert.equal((await leaders.next()).value.token, term.token);
    const standby = lead();
    await until("the standby waits", async () => (await locks.query({ name: NAME })).pending.length === 1);
    await term.release();
    assert.deepEqual({ ...(await standby) }, { stdout: "led\n", stderr: "" });
    assert.equal(denied.length, 2, `one for each connection: ${denied.join()}`);
  });

  for (const [verb, exists, expected] of [
    ["get", false, ["broken permissions"]],
    ["patch", true, ["broken permissions"]],
    ["create", false, ["broken permissions"]],
    ["create", true, []],
    ["watch", false, ["good wake-ups"]],
  ] as const) {
    test(`without ${verb}, for a Lease that ${exists ? "exists" : "is missing"}, doctor is right`, async (t) => {
      const { account, cluster, open, url } = await stage(t, [verb], ELECTION_ROLE);
      if (exists) await cluster.admin("POST", account.leases, { metadata: { name: NAME } });
      assert.deepEqual(await problems(url), expected);
      const cycle = open().then((locks) => locks.request(NAME, { ttlMs: 5_000 }, (lock) => lock.renew()));
      if (expected[0] === "broken permissions") await assert.rejects(cycle, { code: "CONFIG" });
      else await cycle;
    });
  }

  test("without watch, a standby takes over, and denied watches back off", async (t) => {
    const { open, requestsWithStatus } = await stage(t, ["watch"], ELECTION_ROLE);
    const [first, second] = await Promise.all([open(), open()]);
    const denied = requestsWithStatus(403);
    const term = await first.election(NAME).campaign();
    const next = second.election(NAME).campaign();
    await sleep(10_000);
    assert.ok(denied.length <= 10, denied.join("\n"));
    await term.release();
    await next;
  });

  test("an account that cannot list the namespace watches each name", async (t) => {
    const { gateway, open } = await stage(t, ["list"]);
    const locks = await open();
    const held = await Promise.all(["a", "b"].map((name) => locks.acquire(name, { ttlMs: 600_000 })));
    await until("both names are watched", async () => gateway.watches.size === 2);
    await (await open()).evict("a", held[0].token);
    await until("the holder is notified", async () => held[0].signal.aborted);
    await held[1].release();
    await until("the watches are closed", async () => gateway.watches.size === 0);
  });

  test("an account that can read no Lease fails to connect", async (t) => {
    const { open } = await stage(t, ["get", "watch", "patch"], ELECTION_ROLE);
    await assert.rejects(open(), { code: "CONFIG", message: /Bind the Role/ });
  });
});
