/** examples/service on SQLite. service-drill-long.test.ts runs it on servers. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { requireFacility } from "../../servers/facilities.ts";
import { connect } from "../../src/index.ts";
import { ROOT } from "../consumers/packed.ts";
import { sample } from "../support/extent.ts";
import { copyService, Replica } from "./service.ts";

async function runInCopy(args: string[]) {
  // With the runner's context, a nested `node --test` would run no files.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, HOLDFAST_URL: undefined };
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: await copyService(), env });
  return { status, output: `${String(stdout)}${String(stderr)}` };
}

test("the service compiles", async () => {
  const { status, output } = await runInCopy([join(ROOT, "node_modules/typescript/bin/tsc")]);
  assert.equal(status, 0, output);
});

test("the service's own tests pass", async () => {
  const { status, output } = await runInCopy(["--test", "--test-reporter=tap"]);
  assert.equal(status, 0, output);
  assert.match(output, /^# pass [1-9]/m);
});

test("without its development settings, the service requires a URL", async () => {
  const { status, output } = await runInCopy(["server.ts"]);
  assert.equal(status, 1);
  assert.match(output, /ConfigError/);
});

for (const signal of sample(["SIGTERM", "SIGINT", "SIGUSR2", "SIGHUP"] as const)) {
  test(`at ${signal}, the leader resigns, a waiting request finishes and the process exits`, async (t) => {
    requireFacility("posix");
    const directory = await copyService();
    const replica = await Replica.start(directory);
    t.after(() => replica.stop("SIGKILL"));
    const locks = await connect(`sqlite:${join(directory, "locks.db")}`);
    t.after(() => locks.close());
    const hasLeader = async () => (await locks.election("shipping").leader()) !== null;
    await eventually(30_000, "the replica leads", hasLeader);

    const order = await locks.acquire("order:7");
    const response = replica.pay(7);
    await eventually(30_000, "the request waits", async () => (await locks.query()).pending.length > 0);
    replica.process.kill(signal);
    // npm forwards a Ctrl-C that the process has already received.
    replica.process.kill(signal);
    await eventually(20_000, "the leader has resigned", async () => !(await hasLeader()));
    await order.release();

    assert.equal(await response, 201);
    assert.equal(await replica.exited, signal, replica.output);
    assert.deepEqual((await locks.query()).held, []);
  });
}
