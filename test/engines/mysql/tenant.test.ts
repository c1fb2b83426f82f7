/** Holdfast shares the server with backups and monitoring. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, pause } from "../../../engine-kit/expect.ts";
import { requireProgram } from "../../../servers/programs.ts";
import { holdfast } from "../../cli/command-line.ts";
import { ask, counter, database, openTransaction, quietStoreOn, sessionsOf, storeOn } from "./database.ts";

const server = database();
const ADVICE = /--single-transaction.*--ignore-table/;

test("waiting for a wake-up is not a slow query", async (t) => {
  const running = await server();
  await running.query("SET GLOBAL long_query_time = 1");
  t.after(() => running.query("SET GLOBAL long_query_time = DEFAULT"));
  const [holder, waiter] = [await quietStoreOn(t, running), await quietStoreOn(t, running)];
  const [held, waiting] = [ask("standby"), ask("standby")];
  await holder.store.request(held);
  await waiter.store.request(waiting);
  await eventually(60_000, "a blocked session", async () =>
    (await sessionsOf(running)).some(({ doing }) => doing.includes("AS woken")),
  );
  const before = await counter(running, "Slow_queries");
  await pause(1_200);
  await holder.store.release(held.name, held.requestId, 0n);
  await eventually(60_000, "the wake-up", () => waiter.granted.has(waiting.requestId));
  assert.equal(await counter(running, "Slow_queries"), before);
});

for (const lock of [
  "LOCK TABLES holdfast_names READ LOCAL, holdfast_requests READ LOCAL",
  "FLUSH TABLES WITH READ LOCK",
]) {
  test(`during ${lock}, errors name the options of mysqldump`, async (t) => {
    const { store } = await storeOn(t, await server());
    const impatient = await storeOn(t, await server(), { commandTimeoutMs: 1_500 });
    const held = [ask(`${lock} 1`), ask(`${lock} 2`)];
    for (const each of held) await store.request(each);
    await openTransaction(t, await server(), lock);
    const commands = [store.renew(held), store.renew(held.slice(1)), impatient.store.request(ask(lock))];
    await Promise.all(commands.map((each) => assert.rejects(each, { code: "ENGINE_UNAVAILABLE", message: ADVICE })));
  });
}

test("holdfast run reports why a dump cost it the lock", async () => {
  const running = await server();
  const dump = await requireProgram("mariadb-dump", { what: "MariaDB", debian: ["mariadb-client"], brew: "mariadb" });
  await running.query("CREATE TABLE IF NOT EXISTS large AS SELECT REPEAT('x', 1000000) AS text");
  const { username, password } = new URL(running.adminUrl);
  // The reader never reads, so the dump stalls while it has locked the tables.
  const script = `"$0" --no-defaults -u${username} -p${password} -S "$1" holdfast | sleep 60`;
  // The command is stopped a sixth of the lease after the renewal, and MySQL takes 1.5 s to report a table lock.
  const ttl = running.isMysql ? "30s" : "9s";
  const words = [
    "run",
    "backup",
    "--url",
    running.url,
    "--ttl",
    ttl,
    "--",
    "sh",
    "-c",
    script,
    dump,
    running.socketPath,
  ];
  assert.match((await holdfast(words).finished).stderr, ADVICE);
});
