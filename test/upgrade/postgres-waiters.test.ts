/** Dropping disconnected waiters, together with the clients and routines of 0aaa11d, which know nothing of it. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { eventually } from "../../engine-kit/expect.ts";
import { checkOutRelease } from "../../scripts/releases.ts";
import { schemaSql } from "../../src/engines/postgres/index.ts";
import { connect, diagnose } from "../../src/index.ts";
import { clientOn, database, newDatabase, warningsOf } from "../engines/postgres/database.ts";
import { queueOn } from "../engines/postgres/queue-scene.ts";

const server = database();
const release = await checkOutRelease("0aaa11d");
const [old, oldEngine] = await Promise.all(
  ["src/index.ts", "src/engines/postgres/index.ts"].map((file) => import(pathToFileURL(join(release, file)).href)),
);
const problems = (findings) => findings.filter(({ verdict }) => verdict !== "good");
const revisionOf = async (client) =>
  /revision (\d+)/.exec(
    (await client.query("SELECT obj_description('holdfast.names'::regclass) AS text")).rows[0].text,
  )[1];

/** The schema of 0aaa11d, in which PUBLIC may execute no routine, and `worker` has only the documented privileges. */
async function oldSchema(t: TestContext) {
  const running = await server();
  await running.query(
    "DO $$ BEGIN CREATE ROLE worker LOGIN PASSWORD 'secret'; EXCEPTION WHEN duplicate_object THEN END $$",
  );
  const ownerUrl = await newDatabase(running);
  const owner = await clientOn(t, ownerUrl);
  const script = oldEngine.schemaSql();
  const grants = script.match(/(?<=^-- +)GRANT .*/gm).join("");
  await owner.query("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC");
  await owner.query(script + grants.replaceAll("TO app", "TO worker"));
  const url = ownerUrl.replace(/app:[^@]*/, "worker:secret");
  return { owner, ownerUrl, url, queue: await queueOn(t, running, { url }) };
}

/** Leaves the queue empty. */
async function dropsWaiters(queue): Promise<boolean> {
  const dead = await queue.open();
  await queue.add(queue.live, "holder");
  await queue.add(dead, "dead");
  await queue.renew(dead, "dead");
  await queue.disconnect(dead);
  await queue.release("holder");
  const state = await queue.state();
  await queue.release("dead");
  return state.length === 0;
}

test("a role that cannot migrate works as before, and drops waiters once the owner has connected", async (t) => {
  const warnings = warningsOf(t);
  const { queue, url, ownerUrl } = await oldSchema(t);
  assert.equal(await dropsWaiters(queue), false);
  assert.deepEqual(problems(await diagnose(url)), []);
  await (await connect(ownerUrl)).close();
  assert.equal(await dropsWaiters(queue), true);
  assert.deepEqual(problems(await diagnose(url)), []);
  assert.deepEqual(warnings, []);
});

test("a scripted upgrade locks out no waiter after any step, and the earlier script can be applied again", async (t) => {
  const { queue, owner } = await oldSchema(t);
  for (const step of schemaSql().split(/(?<=\$\$;)/)) {
    await owner.query(step);
    await dropsWaiters(queue);
  }
  assert.equal(await dropsWaiters(queue), true);
  await owner.query(oldEngine.schemaSql());
  assert.equal(await dropsWaiters(queue), false);
});

test("a missing routine of the current revision is reported", async (t) => {
  const { owner, url } = await oldSchema(t);
  await owner.query(`${schemaSql()} DROP FUNCTION holdfast.is_listening_v2`);
  await assert.rejects(connect(url), { code: "CONFIG", message: /holdfast sql postgres/ });
});

test("0aaa11d accepts the upgraded schema, and its waiters keep their places", async (t) => {
  const { queue, owner, ownerUrl, url } = await oldSchema(t);
  await owner.query(schemaSql());
  const revision = await revisionOf(owner);
  for (const each of [ownerUrl, url]) assert.deepEqual(problems(await old.diagnose(each)), []);
  const locks = await old.connect(ownerUrl);
  t.after(() => locks.close());
  assert.equal(await revisionOf(owner), revision);

  const dead = await queue.open();
  await queue.add(queue.live, "holder");
  const waiting = locks.acquire(queue.name);
  await eventually(5_000, "the waiter", async () => (await queue.state()).length === 2);
  await queue.add(dead, "dead");
  await queue.add(queue.live, "last");
  assert.equal((await locks.query()).pending.length, 3);
  await queue.disconnect(dead);
  await queue.release("holder");
  assert.deepEqual((await queue.state()).slice(1), ["dead", "last"]);
  await (await waiting).release();
  assert.deepEqual(await queue.state(), ["last held"]);
});
