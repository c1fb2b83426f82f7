/** The marker by which a SQL store notices that another server has taken over. The long tests promote real replicas. */
import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { PREVIOUS_RELEASE } from "../../../scripts/releases.ts";
import { startMariadb } from "../../../servers/mariadb.ts";
import { startPostgres } from "../../../servers/postgres.ts";
import { releaseModule } from "../../upgrade/release-module.ts";
import { addressOf, clientOf, stateForNewClient, stateOf } from "./pauses.ts";

const ENGINES = {
  postgres: {
    start: () => startPostgres({ ownIdentity: true }),
    losses: "holdfast.losses",
    forever: "'infinity'",
    expiredLoss: "INSERT INTO holdfast.losses VALUES ('old', 'stolen', '2000-01-01')",
  },
  mysql: {
    start: startMariadb,
    losses: "holdfast_losses",
    forever: "9223372036854775807",
    expiredLoss: "INSERT INTO holdfast_losses VALUES ('old', 'stolen', 0)",
  },
};

for (const [engine, { start, losses, forever, expiredLoss }] of Object.entries(ENGINES)) {
  let started;
  after(async () => await Promise.all((await started)?.map((server) => server.stop()) ?? []));
  const keysOn = async (server): Promise<string[]> =>
    (await server.query(`SELECT request_id FROM ${losses}`)).map((row) => String(row.request_id));

  /** Two unrelated servers with tables, but no marker. */
  async function servers(t: TestContext) {
    const both = await (started ??= Promise.all([start(), start()]));
    for (const server of both) {
      await (await clientOf(t, `${server.url}?recoveryMs=0`)).close();
      await server.query(`DELETE FROM ${losses}`);
    }
    return both;
  }

  test(`${engine}: the first client writes the marker, and later ones leave it alone`, async (t) => {
    const [server] = await servers(t);
    const locks = await clientOf(t, server.url);
    assert.notDeepEqual(await keysOn(server), []);
    assert.equal(await stateOf(locks), "open");
    assert.equal(await stateForNewClient(server.url), "open");
    const keys = await keysOn(server);
    assert.equal(keys.length, 1);
    assert.equal(await stateForNewClient(server.url), "open");
    assert.deepEqual(await keysOn(server), keys);
  });

  test(`${engine}: a new marker replaces the former server's, and no other row`, async (t) => {
    const [server] = await servers(t);
    const [former, unknown] = ["server 0 0 none 0 1", "server of a later release"];
    for (const key of [former, unknown])
      await server.query(`INSERT INTO ${losses} VALUES ('${key}', 'steal', ${forever})`);
    assert.equal(await stateForNewClient(server.url), "failover");
    const others = (await keysOn(server)).filter((key) => !key.includes(" failover "));
    assert.deepEqual(others, [unknown]);
  });

  test(`${engine}: a client that knew another server closes one without a marker, for all clients`, async (t) => {
    const [old, next] = await servers(t);
    const address = await addressOf(t, old);
    const locks = await clientOf(t, address.url);
    address.moveTo(next);
    assert.equal(await stateOf(locks), "failover");
    assert.equal(await stateForNewClient(next.url), "failover");
    assert.equal(await stateForNewClient(`${next.url}?recoveryMs=0`), "open");

    // The former server has a marker of its own, and knows nothing of the other's locks.
    assert.equal(await stateForNewClient(old.url), "open");
    address.moveTo(old);
    assert.equal(await stateOf(locks), "failover");
    assert.equal(await stateForNewClient(old.url), "failover");
  });

  test(`${engine}: a deleted marker neither closes a store nor opens one`, async (t) => {
    const [old, next] = await servers(t);
    const address = await addressOf(t, old);
    const locks = await clientOf(t, address.url);
    await old.query(`DELETE FROM ${losses}`);
    address.moveTo(old);
    assert.equal(await stateOf(locks), "open");
    address.moveTo(next);
    assert.equal(await stateOf(locks), "failover");
    await next.query(`DELETE FROM ${losses}`);
    address.moveTo(next);
    assert.equal(await stateOf(locks), "failover");
    assert.equal(await stateForNewClient(next.url), "failover");
  });

  test(`${engine}: the sweeps of this release and of the previous one keep the marker`, async (t) => {
    const [server] = await servers(t);
    await stateForNewClient(server.url);
    await stateForNewClient(server.url);
    const keys = await keysOn(server);
    const previous = await import(await releaseModule(PREVIOUS_RELEASE, { isBuilt: false }));
    for (const open of [() => clientOf(t, server.url), () => previous.connect(server.url)]) {
      await server.query(expiredLoss);
      const locks = await open();
      t.after(() => locks.close());
      await locks.request("shared store", () => {});
      await eventually(60_000, "the sweep", async () => !(await keysOn(server)).includes("old"));
      assert.deepEqual(await keysOn(server), keys);
    }
  });
}
