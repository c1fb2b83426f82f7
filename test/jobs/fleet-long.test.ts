/** Three host processes with jitter and skewed clock readings over 100 periods, with and without killed and failing runs. */
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { SEED } from "../seed.ts";
import { SHARED_ENGINES, startStore } from "../support/stores.ts";

const SKEWS_MS = [-80, 0, 600];

function host(t, url, log) {
  let child;
  let reply;
  const next = () => new Promise((resolve) => (reply = resolve));
  t.after(() => child?.kill("SIGKILL"));
  return async (message) => {
    if (!child?.connected) {
      child = fork(join(import.meta.dirname, "host-program.ts"), [url, log]);
      child.on("message", (status) => reply(status)).on("disconnect", () => reply("killed"));
      assert.equal(await next(), "ready");
    }
    child.send(message);
    return await next();
  };
}

// Kubernetes would take minutes, and shares the record engine with MongoDB.
for (const engine of SHARED_ENGINES.filter((each) => each !== "kubernetes")) {
  test(engine, async (t) => {
    const store = await startStore(engine);
    const log = join((await temporaryDirectory("jobs")).path, "log");
    const url = engine === "zookeeper" ? `${store.url}?sessionTimeoutMs=3000` : store.url;
    const hosts = SKEWS_MS.map(() => host(t, url, log));
    t.after(() => store.stop());
    const random = new ManualClock({ seed: SEED });
    for (const name of ["no faults", "at most once", "retry failed"]) {
      await t.test(name, async () => {
        writeFileSync(log, "");
        const retryFailed = name === "retry failed";
        const startMs = Math.floor(Date.now() / 1_000) * 1_000;
        let expected = "";
        for (let n = 0; n < 100; n++) {
          const fault = name === "no faults" || n % 10 !== 5 ? "ok" : n % 50 === 5 ? "kill" : "fail";
          const tick = (index, waitMs) => {
            const jitterMs = random.random() * 15;
            const options = { period: "1s", at: startMs + n * 1_000 + SKEWS_MS[index] + jitterMs, retryFailed, waitMs };
            return hosts[index]({ name, n, options, jitterMs, fault });
          };
          for (const status of await Promise.all(hosts.map((_, index) => tick(index, 0)))) {
            assert.match(status, /^(ran|done|running|failed|killed)$/);
          }
          // The scheduler's retry. It waits for the lease of a killed run to expire.
          if (fault !== "ok") assert.match(await tick(0, 60_000), retryFailed ? /^(ran|done)$/ : /^failed$/);
          expected += `start ${n}\n${fault} ${n}\n${retryFailed && fault !== "ok" ? `start ${n}\nok ${n}\n` : ""}`;
        }
        assert.equal(readFileSync(log, "utf8"), expected);
      });
    }
  });
}
