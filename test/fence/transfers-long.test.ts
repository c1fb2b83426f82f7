/** The manual's transfer programs keep every balance right while their processes are killed and paused. */
import assert from "node:assert/strict";
import { fork, spawnSync } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "oxfmt";
import { killAtExit } from "../../servers/exit-cleanup.ts";
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { sqlFence } from "../../src/fence/index.ts";
import { asProgram, ROOT } from "../docs/examples.ts";
import { driver, rowsOf } from "./drivers.ts";
import { generatePrismaClient, programDirectory, PROGRAMS, writeWorker } from "./transfer-programs.ts";

const TRANSFERS = 1_000;
const PROCESSES = 4;
/** More than the pool has connections. */
const CONCURRENCY = 3;
const ACCOUNTS = 12;
const BALANCE = 1_000_000;
const TTL_MS = 2_000;
/** Long enough for the lease to expire and for the session to be ended. */
const PAUSE_MS = 3 * TTL_MS;
const TRANSFERS_PER_FAULT = 60;

const directory = programDirectory();
after(() => rmSync(directory, { recursive: true, force: true }));
// Version 6 can exhaust its pool after one pause, as pool-leaks-long.test.ts shows.
await generatePrismaClient(directory, "7.10.1");

/** Every amount is different, so the triggers' ledger shows which transfers were committed. */
const SERVERS = {
  PostgreSQL: {
    start: startPostgres,
    dialect: "postgres",
    libraries: Object.keys(PROGRAMS).filter((library) => library !== "mysql2"),
    trigger: `CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO ledger VALUES (NEW.balance - OLD.balance); RETURN NEW; END';
      CREATE TRIGGER record AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION record()`,
  },
  MySQL: {
    start: () => startMariadb({ mysql: true }),
    dialect: "mysql",
    libraries: ["mysql2", "Knex", "TypeORM", "Sequelize"],
    trigger: `CREATE TRIGGER record AFTER UPDATE ON account FOR EACH ROW
      INSERT INTO ledger VALUES (NEW.balance - OLD.balance)`,
  },
};

const random = (bound) => Math.floor(Math.random() * bound);

test("each transfer takes at most ten lines of 120 columns", async () => {
  assert.equal(Object.keys(PROGRAMS).length, 9);
  for (const [library, narrow] of Object.entries(PROGRAMS)) {
    const { code } = await format("transfer.ts", narrow, { printWidth: 120, objectWrap: "collapse" });
    assert.ok(code.slice(code.indexOf("const options")).trim().split("\n").length <= 10, library);
  }
});

test("the Prisma program compiles against the generated client", () => {
  writeFileSync(join(directory, "compiled.ts"), asProgram(PROGRAMS.Prisma));
  const compilerOptions = { incremental: false, tsBuildInfoFile: null, rewriteRelativeImportExtensions: false };
  const config = { extends: join(ROOT, "tsconfig.json"), compilerOptions, files: ["compiled.ts"], include: [] };
  writeFileSync(join(directory, "tsconfig.json"), JSON.stringify(config));
  const { status, stdout } = spawnSync(join(ROOT, "node_modules/.bin/tsc"), ["-p", directory], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});

/** Runs transfers until `TRANSFERS` have been committed. Faults alternate between a kill and a pause. */
async function runTransfers(t, url, libraries) {
  const outcomes = new Map();
  const counts = { committed: 0, rejected: 0, unknown: 0, killed: 0, kills: 0, pauses: 0 };
  const committedBy = new Map();
  const errors = new Set();
  let [started, nextFault] = [0, TRANSFERS_PER_FAULT];

  async function runProcess() {
    const library = libraries[started++ % libraries.length];
    const child = fork(writeWorker(directory, library, url, TTL_MS), {
      execArgv: [],
      stdio: ["ignore", "ignore", "pipe", "ipc"],
    });
    t.after(killAtExit(child));
    t.after(() => child.kill("SIGKILL"));
    let stderr = "";
    child.stderr.on("data", (chunk) => (stderr += chunk));
    const pending = new Set();
    let isPaused = false;

    function send() {
      const [from, amount] = [random(ACCOUNTS), outcomes.size + 1];
      outcomes.set(amount, "killed");
      pending.add(amount);
      child.send({ from, to: (from + 1 + random(ACCOUNTS - 1)) % ACCOUNTS, amount }, () => {});
    }
    async function injectFault() {
      nextFault += TRANSFERS_PER_FAULT;
      isPaused = true;
      await sleep(random(50));
      if (counts.kills <= counts.pauses) {
        counts.kills += Number(child.kill("SIGKILL"));
        return;
      }
      counts.pauses += Number(child.kill("SIGSTOP"));
      await sleep(PAUSE_MS);
      child.kill("SIGCONT");
      isPaused = false;
    }
    child.on("message", (message) => {
      if (message !== "ready") {
        pending.delete(message.amount);
        outcomes.set(message.amount, message.outcome);
        counts[message.outcome]++;
        if (message.error) errors.add(`${library}: ${message.error.replaceAll(/\d+/g, "N").slice(-110)}`);
        else committedBy.set(library, (committedBy.get(library) ?? 0) + 1);
      }
      while (pending.size < CONCURRENCY && counts.committed < TRANSFERS && !t.signal.aborted) send();
      if (pending.size === 0) child.kill("SIGKILL");
      else if (counts.committed >= nextFault && !isPaused) void injectFault();
    });
    const [, signal] = await once(child, "close");
    assert.equal(signal, "SIGKILL", `${library} crashed: ${stderr}`);
    counts.killed += pending.size;
  }

  const keepRunning = async () => {
    while (counts.committed < TRANSFERS && !t.signal.aborted) await runProcess();
  };
  await Promise.all(Array.from({ length: PROCESSES }, keepRunning));
  for (const line of [JSON.stringify({ ...counts, ...Object.fromEntries(committedBy) }), ...errors]) t.diagnostic(line);
  assert.ok(counts.kills >= 3 && counts.pauses >= 3 && counts.rejected > 0, "the faults had an effect");
  assert.deepEqual(new Set(committedBy.keys()), new Set(libraries));
  return outcomes;
}

for (const [title, { start, dialect, libraries, trigger }] of Object.entries(SERVERS)) {
  test(`${title}: ${TRANSFERS} transfers with kills and pauses keep the total`, { timeout: 600_000 }, async (t) => {
    const server = await start();
    // The application's MySQL account may not create triggers.
    const { pool, close } = await driver(dialect === "mysql" ? server.adminUrl : server.url, dialect);
    t.after(() => close().then(() => server.stop()));
    const accounts = Array.from({ length: ACCOUNTS }, (_, id) => `(${id}, ${BALANCE})`);
    await pool.query(sqlFence(dialect).schema);
    await pool.query("CREATE TABLE account (id INT PRIMARY KEY, balance INT NOT NULL)");
    await pool.query(`INSERT INTO account VALUES ${accounts.join(", ")}`);
    await pool.query("CREATE TABLE ledger (amount INT)");
    await pool.query(trigger);

    const outcomes = await runTransfers(t, server.url, libraries);

    const [{ total }] = rowsOf(await pool.query("SELECT SUM(balance) AS total FROM account"));
    assert.equal(Number(total), ACCOUNTS * BALANCE);
    const ledger = rowsOf(await pool.query("SELECT amount FROM ledger")).map(({ amount }) => amount);
    const allowed = { committed: ["1,1"], rejected: ["0,0"], unknown: ["0,0", "1,1"], killed: ["0,0", "1,1"] };
    for (const [amount, outcome] of outcomes) {
      const entries = [-amount, amount].map((entry) => ledger.filter((each) => each === entry).length).join();
      assert.ok(allowed[outcome].includes(entries), `transfer ${amount} was ${outcome}, with ${entries} entries`);
    }
  });
}
