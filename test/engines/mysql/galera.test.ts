/** Two real Galera nodes with clients on both: what one node commits can abort a transaction that is open on the other. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { startGalera, type Galera } from "../../../servers/galera.ts";
import { pause, within } from "../../../engine-kit/expect.ts";
import { locksOn } from "./database.ts";

let started: Promise<Galera> | undefined;
after(async () => (await started?.catch(() => undefined))?.stop());
const galera = (): Promise<Galera> => (started ??= startGalera());

const CLIENTS_A_NODE = 4;
const NAMES = 8;
const TURNS = 12;

test("incidents 41, 85: clients on both nodes of a Galera cluster: one holder at a time, and every wait ends in a grant", async (t) => {
  const { nodes } = await galera();
  const managers = await Promise.all(
    nodes.flatMap((node) =>
      Array.from({ length: CLIENTS_A_NODE }, () => locksOn(t, node, {}, { ttlMs: 600_000, graceMs: 100_000 })),
    ),
  );
  assert.ok(managers.every((locks) => locks.traits.wakeups === "recheck"));
  const names = Array.from({ length: NAMES }, (_, index) => ({ name: `galera ${index}`, inside: 0, last: 0n }));
  const work = managers.flatMap((locks) =>
    names.map(async (each) => {
      for (let turn = 0; turn < TURNS; turn++) {
        const lock = await locks.acquire(each.name, { waitMs: 120_000 });
        assert.equal(++each.inside, 1, `two hold ${each.name}`);
        assert.ok(lock.token > each.last, "tokens grow over both nodes");
        each.last = lock.token;
        await pause(1);
        each.inside--;
        await lock.release();
      }
    }),
  );
  await within(180_000, "all turns", Promise.all(work));
  assert.deepEqual(await managers[0]?.query(), { held: [], pending: [] });
});

test("clients on both nodes connect while others create the tables", async (t) => {
  const { nodes } = await galera();
  for (let round = 0; round < 60; round++) {
    await nodes[0].query("DROP TABLE IF EXISTS holdfast_names, holdfast_requests, holdfast_losses, holdfast_schema");
    const managers = await Promise.all(
      nodes.flatMap((node) => Array.from({ length: CLIENTS_A_NODE }, () => locksOn(t, node))),
    );
    assert.equal(await managers[0].request("first use", () => "ran"), "ran");
    await Promise.all(managers.map((locks) => locks.close()));
  }
});
