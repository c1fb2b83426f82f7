/** A holder that stops itself inside a fenced transaction. Arguments: URL, dialect, lock name. */
import { fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";
import { driver } from "./drivers.ts";

const [url, dialect, name] = process.argv.slice(2);
const { transaction, query } = await driver(url, dialect);
const locks = await connect(url, { ttlMs: 4_000 });
const outcome = await fencedTransaction(locks, name, { fence: sqlFence(dialect), transaction, query }, async (tx) => {
  await tx.query(`INSERT INTO counter VALUES ('${name}', 1)`);
  await new Promise((resolve) => process.send("entered", resolve));
  process.kill(process.pid, "SIGSTOP");
}).catch((error) => error.code);
process.send(outcome ?? "committed");
