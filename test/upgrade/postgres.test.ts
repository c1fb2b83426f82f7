/** Opens and migrates databases that earlier releases wrote. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { eventually, pause, within } from "../../engine-kit/expect.ts";
import { schemaSql } from "../../src/engines/postgres/index.ts";
import { REVISION } from "../../src/engines/postgres/schema.ts";
import { connect, diagnose } from "../../src/index.ts";
import { leaseRequest } from "../engines/store-model.ts";
import { clientOn, database, locksOn, newDatabase, storeOn, warningsOf } from "../engines/postgres/database.ts";
import { PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { checkLargeQueue } from "../engines/postgres/large-queue.ts";
import { queueOn } from "../engines/postgres/queue-scene.ts";
import { IS_FULL_RUN, sample } from "../support/extent.ts";
import { releaseModule } from "./release-module.ts";
import { assertListingScene, isOutsideScene, WITH_LISTING_SCENE } from "./listing-scene.ts";

const server = database();
/** Without the marker of the server that wrote it, which would be taken for a failover. markers.test.ts covers that. */
const fixtureOf = (commit) =>
  readFileSync(new URL(`fixtures/postgres-${commit}.dump`, import.meta.url), "utf8").replace(
    /^INSERT .* \('server .*$/m,
    "",
  );
const FIXTURE = fixtureOf("a60aa81");
const WITH_DROPPABLE_WAITER = ["e83b59a", "c58d52a", "dacad22", "9405bfb5"];
const OUTDATED = {
  a60aa81: "format version 1",
  "2f4b707": "revision 1",
  "68e6dee": "revision 4",
  "4426d4f": "revision 5",
  "0aaa11d": "revision 5",
  "9405bfb5": "revision 6",
};

async function revisionOf(client) {
  const { rows } = await client.query("SELECT obj_description('holdfast.names'::regclass) AS comment");
  return Number(/revision (\d+)/.exec(rows[0].comment)?.[1]);
}

async function restore(t: TestContext, commit = "a60aa81") {
  const running = await server();
  const owner = await clientOn(t, running.url);
  await owner.query(`DROP SCHEMA IF EXISTS holdfast CASCADE; ${fixtureOf(commit)}`);
  const format = async () => (await diagnose(running.url)).find(({ subject }) => subject === "format")?.found;
  return { running, owner, format, open: (options = {}) => locksOn(t, running, options) };
}

async function restoreCurrent(t: TestContext) {
  const restored = await restore(t, PREVIOUS_RELEASE);
  await restored.owner.query(schemaSql());
  return restored;
}

for (const [commit, version] of Object.entries({
  a60aa81: 1,
  "2f4b707": 2,
  "68e6dee": 2,
  "4426d4f": 2,
  "0aaa11d": 2,
  e83b59a: 2,
  c58d52a: 2,
  dacad22: 2,
  "9405bfb5": 2,
})) {
  test(`postgres ${commit}: opens`, async (t) => {
    const { open, owner, format } = await restore(t, commit);
    assert.equal(await format(), `format version ${version}`);
    const { held, pending } = await (await open()).query();
    assert.deepEqual([...held, ...pending].map(({ name }) => name).filter(isOutsideScene), [
      "held",
      "kept",
      "queued",
      "queued",
      "queued",
      ...(WITH_DROPPABLE_WAITER.includes(commit) ? ["queued"] : []),
    ]);
    assert.deepEqual([await format(), await revisionOf(owner)], ["format version 2", REVISION]);
  });

  test(`postgres ${commit}: held lock kept`, async (t) => {
    const { open, owner } = await restore(t, commit);
    const locks = await open();
    assert.equal(await locks.tryAcquire("held"), null);
    assert.equal(await locks.tryAcquire("queued", { mode: "shared" }), null);
    // The procedures of format 1 still work on the migrated rows.
    await owner.query("CALL holdfast.release_v1('{queued,queued}', '{reader-1,reader-2}', '{t,t}', NULL, NULL)");
    const { rows } = await owner.query(
      "CALL holdfast.renew_v1('{held,queued}', '{holder,writer}', '{1,1}', '{1,1}', NULL, NULL)",
    );
    const [holder, writer] = JSON.parse(rows[0].answer).answers;
    assert.deepEqual([holder.state, writer.state], ["held", "held"]);
    await owner.query(`CALL holdfast.evict_v1('held', ${holder.token}, 0, NULL, NULL)`);
    assert.ok(await locks.tryAcquire("held"));
  });

  test(`postgres ${commit}: minimum hold kept`, async (t) => {
    const { open, owner } = await restore(t, commit);
    // The release is in the fixture's future too, and would keep the name by itself.
    await owner.query("UPDATE holdfast.names SET lease_ends = now() - interval '1 day' WHERE name = 'kept'");
    assert.equal(await (await open()).tryAcquire("kept"), null);
  });

  test(`postgres ${commit}: tokens increase`, async (t) => {
    const { open, owner } = await restore(t, commit);
    const { rows } = await owner.query("SELECT last_token FROM holdfast.names WHERE name = 'free'");
    assert.equal((await (await open()).acquire("free")).token, BigInt(rows[0].last_token) + 1n);
  });
}

for (const commit of WITH_LISTING_SCENE) {
  test(`postgres ${commit}: enclosing locks and evictions are listed`, async (t) =>
    assertListingScene(await (await restore(t, commit)).open()));
}

for (const commit of WITH_DROPPABLE_WAITER) {
  test(`of the disconnected waiters that ${commit} stored, only the droppable one is dropped`, async (t) => {
    const { store } = await storeOn(t, (await restore(t, commit)).running);
    for (const reader of ["reader-1", "reader-2"]) await store.release("queued", reader, 0n);
    assert.equal((await store.inspect("queued")).length, 2);
    await store.release("queued", "writer", 0n);
    assert.deepEqual(await store.inspect("queued"), []);
  });
}

test("concurrent starts all succeed", async (t) => {
  const { open, format } = await restore(t);
  const locks = await Promise.all(Array.from({ length: 6 }, async () => (await open()).tryAcquire("free")));
  assert.equal(locks.filter(Boolean).length, 1);
  assert.equal(await format(), "format version 2");
});

test("the next client completes a migration that was killed after any step", async (t) => {
  const steps = schemaSql().split(/(?<=\$\$;)/);
  assert.ok(steps.length > 10);
  // Each step is committed, as by psql. A client's own migration is one transaction.
  for (let done = 1; done < steps.length; done += IS_FULL_RUN ? 1 : 5) {
    const { open, owner } = await restore(t);
    await owner.query(steps.slice(0, done).join(""));
    const locks = await open();
    assert.equal(await locks.tryAcquire("held"), null);
    await Promise.all([1, 2].map(() => locks.request("free", (lock) => lock.renew())));
    await locks.close();
    assert.match(
      (await owner.query("SELECT obj_description('holdfast.names'::regclass) AS text")).rows[0].text,
      /format 2/,
    );
  }
});

test("a client killed inside its migration changes nothing", async (t) => {
  const { running, open, format } = await restore(t);
  await running.query(`
    CREATE FUNCTION stall() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(60); END $$;
    CREATE EVENT TRIGGER stall ON ddl_command_end WHEN TAG IN ('COMMENT') EXECUTE FUNCTION stall()`);
  const killed = assert.rejects(open({ connectTimeoutMs: 60_000 }), { code: "ENGINE_UNAVAILABLE" });
  const kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
  await eventually(30_000, "the last step", async () => (await running.query(kill)).length > 0);
  await killed;
  await running.query("DROP FUNCTION stall CASCADE");
  assert.equal(await format(), "format version 1");
  assert.equal(await (await open()).tryAcquire("held"), null);
  assert.equal(await format(), "format version 2");
});

for (const [commit, found] of Object.entries(OUTDATED)) {
  test(`a client that may not upgrade the schema of ${commit} refuses it until the script is applied`, async (t) => {
    const { running, url, urls, clients } = await hardened(t, commit);
    const message = new RegExp(`${found}.*holdfast sql postgres`);
    const targets = [url, `${urls.owner}?migrate=false`];
    for (const target of targets) {
      await assert.rejects(connect(target), { code: "CONFIG", message });
      const finding = (await diagnose(target)).find(({ verdict }) => verdict === "broken");
      assert.match(`${finding.found}: ${finding.advice}`, message);
    }
    const lazy = await connect(url, { lazy: true });
    t.after(() => lazy.close());
    await assert.rejects(lazy.tryAcquire("free"), { code: "CONFIG", message });
    await clients.owner.query(schemaSql());
    for (const target of targets)
      assert.equal(await (await locksOn(t, running, { url: target })).tryAcquire("held"), null);
    await lazy.semaphore("pool", { permits: 4 }).request({ weight: 2 }, () => {});
  });
}

test("an upgrade waits for a backup that has locked the tables", async (t) => {
  const { open, owner, format } = await restore(t);
  await owner.query("BEGIN; TABLE holdfast.names");
  await assert.rejects(open(), { code: "ENGINE_UNAVAILABLE", message: /must be upgraded.*backup/ });
  await owner.query("COMMIT");
  assert.equal(await format(), "format version 1");
  assert.equal(await (await open()).tryAcquire("held"), null);
});

test("an outdated schema is neither used nor upgraded during a restore", async (t) => {
  const { running, open, owner } = await restore(t, "68e6dee");
  const restoring = await clientOn(t, `${running.url}?application_name=pg_restore`);
  await assert.rejects(open(), { code: "ENGINE_UNAVAILABLE", message: /must be upgraded.*pg_restore/ });
  await assert.rejects(open({ migrate: false }), { code: "CONFIG", message: /holdfast sql postgres/ });
  assert.equal(await revisionOf(owner), 4);
  await restoring.query("SET application_name = 'finished'");
  assert.equal(await (await open()).tryAcquire("held"), null);
  assert.equal(await revisionOf(owner), REVISION);
});

for (const migrate of [true, false]) {
  const outcome = migrate ? "upgrades" : "refuses";

  test(`a client that reconnects ${outcome} an outdated schema that has replaced the current one`, async (t) => {
    const { running, owner } = await restoreCurrent(t);
    const { store } = await storeOn(t, running, { url: `${running.url}?application_name=reconnects`, migrate });
    await restore(t, "68e6dee");
    await running.query(
      "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'reconnects'",
    );
    const answer = store.request(leaseRequest("free"));
    if (migrate) assert.equal((await answer).state, "held");
    else await assert.rejects(answer, { code: "CONFIG", message: /revision 4.*holdfast sql postgres/ });
    assert.equal(await revisionOf(owner), migrate ? REVISION : 4);
  });

  test(`a client that has lost its tables ${outcome} the outdated ones that are restored`, async (t) => {
    const { open, owner } = await restoreCurrent(t);
    warningsOf(t);
    const locks = await open({ migrate });
    const acquire = (options) => locks.acquire("free", { ttlMs: 1_000, ...options });
    await owner.query("DROP SCHEMA holdfast CASCADE");
    await assert.rejects(acquire({ waitMs: 0, storeWaitMs: 250 }), { code: "ENGINE_UNAVAILABLE" });
    await owner.query(fixtureOf("68e6dee"));
    if (migrate) await (await acquire()).release();
    else await assert.rejects(acquire(), { code: "CONFIG", message: /revision 4.*holdfast sql postgres/ });
    assert.equal(await revisionOf(owner), migrate ? REVISION : 4);
  });
}

test("once an additional connection finds an outdated schema, the open ones stop using it", async (t) => {
  const { running, owner } = await restoreCurrent(t);
  const { store } = await storeOn(t, running, { migrate: false });
  await restore(t, "68e6dee");
  // There is no pause between the calls, so the first connection is never idle.
  async function callUntilRefused() {
    for (;;) {
      // Different operations cannot share a batch, so the pool grows.
      const calls = [store.inspect("held"), store.evict("none", 1n), store.release("none", "none", 0n)];
      const refusal = (await Promise.allSettled(calls)).find(({ status }) => status === "rejected");
      if (refusal !== undefined) return refusal.reason;
    }
  }
  assert.equal((await within(20_000, "a refusal", callUntilRefused())).code, "CONFIG");
  await owner.query(schemaSql());
  assert.equal((await store.inspect("held")).length, 1);
});

test("once an additional connection upgrades an outdated schema, the listening one stays open", async (t) => {
  const { running, owner } = await restoreCurrent(t);
  const { store } = await storeOn(t, running, { idleTimeoutMs: 0 });
  // A waiter whose client has no such session is dropped from its queue.
  const listeners = () => running.query("SELECT DISTINCT pid FROM pg_locks WHERE locktype = 'advisory'");
  const before = await listeners();
  assert.equal(before.length, 1);
  await restore(t, "68e6dee");
  await eventually(20_000, "the upgrade", async () => {
    await Promise.all([store.inspect("held"), store.evict("none", 1n), store.release("none", "none", 0n)]);
    return (await revisionOf(owner)) === REVISION;
  });
  // The new revision is visible before its connection has joined the pool.
  await pause(1_000);
  await eventually(20_000, "one listener", async () => (await listeners()).length <= 1);
  assert.deepEqual(await listeners(), before);
});

test("weights stay within the permits after an earlier script has replaced the routines", async (t) => {
  const { open, owner } = await restore(t, "2f4b707");
  const { rows } = await owner.query(
    "SELECT pg_get_functiondef(oid) AS definition FROM pg_proc WHERE pronamespace = 'holdfast'::regnamespace",
  );
  const semaphore = (await open()).semaphore("pool", { permits: 20 });
  // More than eight holders, so that the queue has a summary.
  const held = [];
  for (const weight of [6, 3, 1, 1, 1, 1, 1, 1, 1]) held.push(await semaphore.acquire({ weight }));
  await owner.query(rows.map(({ definition }) => definition).join(";"));
  await held[1].release();
  let used = 13;
  for (const weight of [8, 1, 1, 1, 1, 1, 1, 1, 1, 2]) if (await semaphore.tryAcquire({ weight })) used += weight;
  assert.ok(used <= 20, `${used} permits are in use`);
});

test("the procedures of both formats can take turns on one queue", async (t) => {
  const { running, owner } = await restore(t);
  const { store } = await storeOn(t, running);
  const scripts = [FIXTURE.replaceAll("CREATE PROCEDURE", "CREATE OR REPLACE PROCEDURE"), schemaSql()].map((script) =>
    script.match(/CREATE OR REPLACE PROCEDURE holdfast.re(?:quest|lease)_v1.*?\$\$;/gs)?.join(""),
  );
  for (const period of sample([3, 2])) {
    await checkLargeQueue(
      store,
      period,
      async (step) => step % period === 0 && owner.query(scripts[(step / period) % 2] ?? assert.fail()),
    );
  }
});

test("a newer format is refused unless it declares itself compatible", async (t) => {
  const { running, open, owner, format } = await restore(t);
  await open();
  await owner.query("COMMENT ON TABLE holdfast.names IS 'holdfast format 3, compatible with 2'");
  assert.equal(await (await open()).tryAcquire("held"), null);
  assert.equal(await format(), "format version 3");
  await owner.query("COMMENT ON TABLE holdfast.names IS 'holdfast format 3, compatible with 3'");
  await assert.rejects(connect(running.url), { code: "CONFIG", message: /format version 3.*upgrade Holdfast/ });
  await assert.rejects(owner.query(schemaSql()), /newer release/);
});

/** A fixture in a database in which PUBLIC may execute no routine, and the role `worker` has only the documented privileges. */
async function hardened(t: TestContext, commit = "a60aa81") {
  const running = await server();
  await running.query(
    "DO $$ BEGIN CREATE ROLE worker LOGIN PASSWORD 'secret'; EXCEPTION WHEN duplicate_object THEN END $$",
  );
  const ownerUrl = await newDatabase(running);
  const urlOf = (url: string) => Object.assign(new URL(url), { pathname: new URL(ownerUrl).pathname }).href;
  const [adminUrl, url] = [running.adminUrl, running.url.replace(/app:[^@]*/, "worker:secret")].map(urlOf);
  const [owner, admin, worker] = await Promise.all([ownerUrl, adminUrl, url].map((each) => clientOn(t, each)));
  await admin.query("ALTER DEFAULT PRIVILEGES FOR ROLE app, admin REVOKE EXECUTE ON ROUTINES FROM PUBLIC");
  const grants = schemaSql()
    .match(/(?<=^-- +)GRANT .*/gm)
    .join("")
    .replaceAll("TO app", "TO worker");
  await owner.query(fixtureOf(commit) + grants);
  return { running, url, worker, grants, clients: { owner, admin }, urls: { owner: ownerUrl, admin: adminUrl } };
}

/** Calls every procedure of format 1. */
async function callFormat1(client) {
  for (const id of ["first", "second"])
    await client.query(
      `CALL holdfast.request_v1('{old}', '{${id}}', '{f}', '{1}', '{60000}', '{60000}', '{0}', '{t}', '{f}', '{x}', NULL, NULL)`,
    );
  await client.query(`CALL holdfast.renew_v1('{old,old}', '{first,second}', '{1,1}', '{1,1}', NULL, NULL)`);
  await client.query("CALL holdfast.evict_v1('old', 1, 0, NULL, NULL)");
  await client.query("CALL holdfast.take_over_v1('old', 1, 'third', 1, 0, 'x', NULL, NULL)");
  await client.query("CALL holdfast.release_v1('{old,old}', '{first,second}', '{t,t}', NULL, NULL)");
  await client.query("CALL holdfast.sweep_v1('', 3600000, NULL)");
}

async function assertUsable(t: TestContext, url: string) {
  assert.deepEqual(
    (await diagnose(url)).filter(({ verdict }) => verdict === "broken"),
    [],
  );
  const { store } = await storeOn(t, await server(), { url });
  const requests = [leaseRequest("new"), leaseRequest("new")];
  for (const each of requests) await store.request(each);
  const [holder, waiter] = await store.renew(requests);
  assert.deepEqual([holder.state, waiter.state], ["held", "pending"]);
  assert.equal(await store.evict("new", holder.token), true);
}

for (const role of ["owner", "admin"]) {
  test(`an automatic migration by the ${role} preserves privileges and ownership`, async (t) => {
    const { running, url, worker, clients, urls } = await hardened(t);
    await locksOn(t, running, { url: urls[role] });
    await callFormat1(worker);
    await assertUsable(t, url);
    const { rows } = await clients.admin.query(
      "SELECT DISTINCT proowner::regrole::text AS owner, proacl::text AS acl FROM pg_proc WHERE pronamespace = 'holdfast'::regnamespace",
    );
    assert.deepEqual(rows, [{ owner: "app", acl: "{app=X/app,worker=X/app}" }]);
  });

  test(`a scripted migration by the ${role} locks out no client after any step`, async (t) => {
    const { url, worker, clients } = await hardened(t);
    for (const step of schemaSql().split(/(?<=\$\$;)/)) {
      await clients[role].query(step);
      await callFormat1(worker);
    }
    await assertUsable(t, url);
  });
}

test("after the routines of 0aaa11d are upgraded, a role that cannot migrate drops a disconnected waiter", async (t) => {
  const { running, url, urls } = await hardened(t, "0aaa11d");
  await (await connect(urls.owner)).close();
  const queue = await queueOn(t, running, { url });
  const dead = await queue.open();
  await queue.add(queue.live, "holder");
  await queue.add(dead, "dead");
  await queue.renew(dead, "dead");
  await queue.disconnect(dead);
  await queue.release("holder");
  assert.deepEqual(await queue.state(), []);
});

test("a scripted upgrade of the routines locks out no waiter of 1.0.0-rc.5", async (t) => {
  const { url, clients } = await hardened(t, PREVIOUS_RELEASE);
  const previous = await import(await releaseModule(PREVIOUS_RELEASE, { isBuilt: false }));
  const locks = await previous.connect(url);
  t.after(() => locks.close());
  for (const step of schemaSql().split(/(?<=\$\$;)/)) {
    await clients.owner.query(step);
    await Promise.all([1, 2].map(() => locks.request("contended", (lock) => lock.renew())));
  }
});

test("a missing routine of the current revision is reported", async (t) => {
  const { url, clients } = await hardened(t, "c58d52a");
  await clients.owner.query(`${schemaSql()}; DROP FUNCTION holdfast.is_listening_v2`);
  await assert.rejects(connect(url), { code: "CONFIG", message: /missing.*holdfast sql postgres/ });
});

test("the procedures that only 1.0.0-rc.5 requires may be missing", async (t) => {
  const { url, clients } = await hardened(t, "c58d52a");
  await clients.owner.query(`${schemaSql()}; DROP PROCEDURE holdfast.renew_v1, holdfast.evict_v1`);
  const locks = await connect(url);
  t.after(() => locks.close());
  const lock = await locks.acquire("without");
  await lock.renew();
  assert.equal(await locks.evict("without", lock.token, { graceMs: 0 }), true);
});

test("a migration does not grant an eviction that was withheld", async (t) => {
  const { worker, clients } = await hardened(t);
  await clients.owner.query(`REVOKE EXECUTE ON ROUTINE holdfast.evict_v1 FROM worker; ${schemaSql()}`);
  await assert.rejects(worker.query("CALL holdfast.evict_v2('held', 1, 0, NULL, 0, NULL, NULL)"), { code: "42501" });
});

test("the next connection of the owner repairs the privileges that an earlier migration omitted", async (t) => {
  const { running, url, worker, clients, urls } = await hardened(t);
  const withoutPrivileges = schemaSql()
    .replace(/-- Gives the routines.*?END \$\$;/gs, "")
    .replace(/, revision \d+/, "");
  await clients.owner.query(withoutPrivileges);
  await assert.rejects(callFormat1(worker), { code: "42501" });
  await locksOn(t, running, { url: urls.owner });
  await callFormat1(worker);
  await assertUsable(t, url);
});

test("the privileges that the script lists suffice for a new installation", async (t) => {
  const { url, grants, clients } = await hardened(t);
  await clients.owner.query(`DROP SCHEMA holdfast CASCADE; ${schemaSql()} ${grants}`);
  await assertUsable(t, url);
});
