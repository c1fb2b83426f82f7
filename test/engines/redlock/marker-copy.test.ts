/** Many clients admit restarted nodes at the same time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { copyReservationKey, MARKER_PREFIX, NODE_KEY } from "../../../src/engines/redlock/scripts.ts";
import { mayVote, threeNodes } from "./deployment.ts";

const CLIENTS = 20;
const MARKERS = 2_500;
const FILL = `for n = 1, ARGV[2] do redis.call("SET", ARGV[1] .. n, "1700000000000000|{}", "PX", 3600000) end`;

async function nodesWithMarkers(t) {
  const deployment = await threeNodes(t, { maxTtlMs: 2_000 });
  for (const server of deployment.servers) await server.command("EVAL", FILL, "0", MARKER_PREFIX, String(MARKERS));
  return deployment;
}

/** Leaves the admission to the next client. */
async function waitOutQuarantine(deployment) {
  await (await deployment.connect()).close();
  for (const server of deployment.servers) {
    const hasEnded = async () => (await server.command("KEYS", "*:vote-wait:*")).length === 0;
    await eventually(30_000, "the quarantine ends", hasEnded);
  }
}

async function expectAdmission(server, managers) {
  await eventually(60_000, "the node votes again", async () => {
    // An idle manager does not watch the nodes.
    await Promise.allSettled(managers.map((locks) => locks.tryAcquire("a").then((lock) => lock?.release())));
    return await mayVote(server);
  });
  assert.equal((await server.command("KEYS", `${MARKER_PREFIX}*`)).length, MARKERS);
}

for (const restarted of [1, 2]) {
  test(`after a restart of ${restarted} of 3 nodes, the clients do not all copy the markers`, async (t) => {
    const deployment = await nodesWithMarkers(t);
    const empty = deployment.servers.slice(0, restarted);
    for (const server of empty) await server.restartEmpty();
    const managers = await Promise.all(Array.from({ length: CLIENTS }, () => deployment.connect()));
    for (const server of empty) await expectAdmission(server, managers);

    const writes = Number(/cmdstat_set:calls=(\d+)/.exec(await empty[0].command("INFO", "commandstats"))[1]);
    // A copy writes each marker once for each other node. Each stall of a second lets one more client begin.
    const copies = writes / (2 * MARKERS);
    assert.ok(copies < CLIENTS / 4, `the markers were copied ${copies} times`);
  });
}

for (const [situation, leftMs] of [
  ["its client has crashed", "1000"],
  ["the node's clock was set back", "3600000"],
]) {
  test(`a reservation does not prevent the admission if ${situation}`, async (t) => {
    const deployment = await nodesWithMarkers(t);
    const [server] = deployment.servers;
    await server.restartEmpty();
    await waitOutQuarantine(deployment);
    const id = String(await server.command("HGET", NODE_KEY, "id"));
    await server.command("SET", copyReservationKey(id), "1", "PX", leftMs);
    await expectAdmission(server, [await deployment.connect()]);
  });
}

/** `reserve` acts as another client that is copying to the restarted majority. */
async function restartMajority(t) {
  const deployment = await nodesWithMarkers(t);
  const { servers } = deployment;
  for (const server of servers.slice(0, 2)) await server.restartEmpty();
  await waitOutQuarantine(deployment);
  const [begun] = await servers[0].command("KEYS", "*:vote-wait-begun:*");
  const reservation = copyReservationKey(begun.split(":").at(-1));
  const reserve = () => Promise.all(servers.map((server) => server.command("SET", reservation, "1", "PX", "1000")));
  return { deployment, reserve };
}

test("without a quorum, connect outwaits a short reservation", async (t) => {
  const { deployment, reserve } = await restartMajority(t);
  await reserve();
  await deployment.connect();
  assert.deepEqual(await Promise.all(deployment.servers.map(mayVote)), [true, true, true]);
});

test("connect returns although another client never finishes its copy", async (t) => {
  const { deployment, reserve } = await restartMajority(t);
  await reserve();
  let hasReturned = false;
  const connecting = deployment.connect().finally(() => (hasReturned = true));
  await eventually(10_000, "connect returns", () => reserve().then(() => hasReturned));
  await connecting;
});
