/** The SQL fence in real transactions of three drivers and five ORMs. */
import { after } from "node:test";
import { startMariadb } from "../../servers/mariadb.ts";
import { POSTGRES_USER, startPostgres } from "../../servers/postgres.ts";
import { sample } from "../support/extent.ts";
import { commitCases } from "./commit-cases.ts";
import { differentialCases } from "./differential-cases.ts";
import { POSTGRES_SETUP } from "./differential-corpus.ts";
import { deadlockCases, endCases } from "./end-cases.ts";
import { LIBRARIES } from "./libraries.ts";
import { createTables, libraryCases } from "./library-cases.ts";
import { lockCases } from "./lock-cases.ts";
import { prisma } from "./prisma.ts";
import { recognitionCases } from "./recognition-cases.ts";
import { settingCases } from "./setting-cases.ts";
import { specialCases } from "./special-cases.ts";
import { streamCases } from "./stream-cases.ts";

const [postgres, mysql] = await Promise.all([startPostgres(), startMariadb()]);
after(() => Promise.all([postgres.stop(), mysql.stop()]));
await Promise.all([createTables(postgres.url, "postgres"), createTables(mysql.url, "mysql")]);
await postgres.query(POSTGRES_SETUP);

for (const [dialect, { url }] of Object.entries({ postgres, mysql })) {
  for (const [name, open] of sample(Object.entries(LIBRARIES[dialect]), 2))
    libraryCases(`${name} on ${dialect}`, open, url, dialect);
  lockCases(dialect, url, dialect);
  settingCases(url, dialect);
}
commitCases(postgres.url);
specialCases(postgres.url, mysql.adminUrl, (name) => postgres.query(`CREATE DATABASE ${name} OWNER ${POSTGRES_USER}`));
recognitionCases(postgres.url, { ...LIBRARIES.postgres, Prisma: prisma });
endCases("PostgreSQL", postgres.url, "postgres", LIBRARIES.postgres);
endCases("MariaDB", mysql.url, "mysql", LIBRARIES.mysql);
deadlockCases("MariaDB", mysql.url, LIBRARIES.mysql);

// differential-long.test.ts runs the whole corpus.
differentialCases("PostgreSQL", postgres.url, "postgres", LIBRARIES.postgres, [
  "Returns an array of queries",
  "Sets a local role",
  "Runs at serializable",
  "Adds a commit hook that fails",
]);
differentialCases("MariaDB", mysql.url, "mysql", LIBRARIES.mysql, ["Reads a stream slowly"]);
streamCases("MariaDB", mysql.url);
