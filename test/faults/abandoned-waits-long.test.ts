/** MongoDB keeps a connection of a killed process open, which a run must not report as a leak in `close()`. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { mongodbUrl, startMongodb, startMongodbProxies, startMongodbReplicaSet } from "../../servers/mongodb.ts";
import { memoryDeployment } from "./suite/deployments/memory.ts";
import { describeConnections, endAbandonedWaits } from "./suite/deployments/mongodb-connections.ts";
import { runFaults } from "./suite/run.ts";

const HOLDER = `
  import { connect } from ${JSON.stringify(import.meta.resolve("../../src/index.ts"))};
  const locks = await connect(process.argv[1]);
  await locks.acquire(String(process.pid));
  process.stdin.resume();
`;

async function startStandalone() {
  const server = await startMongodb();
  return { members: [server], primary: async () => server, stop: () => server.stop() };
}

for (const [what, start] of Object.entries({ standalone: startStandalone, "replica set": startMongodbReplicaSet })) {
  test(`${what}: only the waits of killed processes are ended`, async (t) => {
    const servers = await start();
    const proxies = await startMongodbProxies(servers.members);
    t.after(() => Promise.all([servers.stop(), ...proxies.map((proxy) => proxy.close())]));
    const primary = await servers.primary();
    const command = (...args) => primary.command(...args);
    const waits = async () => {
      const { inprog } = await command({ currentOp: 1, op: "getmore", ns: "app.holdfast_wakeups" }, "admin");
      return inprog.map(({ opid }) => opid);
    };
    const startHolder = () => {
      const args = ["--input-type=module", "--eval", HOLDER, mongodbUrl(proxies)];
      const child = spawn(process.execPath, args, { stdio: ["pipe", "inherit", "inherit"] });
      const exited = once(child, "exit");
      const kill = () => child.kill("SIGKILL") && exited;
      t.after(kill);
      return kill;
    };
    const remains = () => describeConnections(servers.members, proxies);
    const isOneWaitAbandoned = async () =>
      /the client has closed 1; getmore on app\.holdfast_wakeups has run/.test((await remains()).join());

    const [killFirst, killSecond] = [startHolder(), startHolder()];
    await eventually(60_000, "both holders wait for notifications", async () => (await waits()).length === 2);
    const both = await waits();
    await killFirst();
    await eventually(10_000, "the server keeps the first holder's wait", isOneWaitAbandoned);
    await endAbandonedWaits(servers.members, proxies, command);
    await eventually(5_000, "that wait has ended", async () => !(await isOneWaitAbandoned()));
    const left = await waits();
    assert.equal(left.length, 1);
    assert.ok(both.includes(left[0]), "the wait of the live holder was interrupted");

    await killSecond();
    await eventually(10_000, "a wait that is abandoned later is still reported", isOneWaitAbandoned);
    await endAbandonedWaits(servers.members, proxies, command);
    await eventually(5_000, "nothing remains", async () => (await remains()).length === 0);
  });
}

test("a run ends those waits before it closes its clients, so that it hides no leak in close()", async () => {
  const events = [];
  const engine = (inner) => {
    const close = inner.close.bind(inner);
    inner.close = (...args) => {
      events.push("close");
      return close(...args);
    };
    return inner;
  };
  const start = async () => ({
    ...(await memoryDeployment({ engine })),
    endUnrelatedConnections: async () => void events.push("end waits"),
  });
  // The run ends before the first fault, which could close a client.
  await runFaults({ engine: "memory", start, seed: 3, minutes: 0.005, pace: 0.01, workloads: ["contention"] });
  assert.deepEqual([...new Set(events)], ["end waits", "close"]);
});
