/** The whole corpus of callbacks, with every adapter and server. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { after } from "node:test";
import { startMariadb } from "../../servers/mariadb.ts";
import { installPackage } from "../../servers/npm.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { sqlFence } from "../../src/fence/index.ts";
import { differentialCases } from "./differential-cases.ts";
import { POSTGRES_SETUP } from "./differential-corpus.ts";
import { LIBRARIES } from "./libraries.ts";
import { createTables } from "./library-cases.ts";
import { prisma, prisma8 } from "./prisma.ts";

const postgres3 = createRequire(join(await installPackage("postgres", "3.4.11"), "index.js"))("postgres");
const [postgres, mariadb, mysql] = await Promise.all([startPostgres(), startMariadb(), startMariadb({ mysql: true })]);
after(() => Promise.all([postgres.stop(), mariadb.stop(), mysql.stop()]));
await createTables(postgres.url, "postgres");
await postgres.query(POSTGRES_SETUP);
for (const server of [mariadb, mysql]) {
  await createTables(server.url, "mysql");
  // Lets a callback read its isolation level.
  await server.query("GRANT PROCESS ON *.* TO ?@'%'", [new URL(server.url).username]);
}

differentialCases("PostgreSQL", postgres.url, "postgres", {
  ...LIBRARIES.postgres,
  Prisma: prisma,
  "Prisma 8": prisma8,
  "postgres.js 3"(url) {
    const db = postgres3(url, { max: 1 });
    return { db, close: () => db.end() };
  },
});
differentialCases("MariaDB", mariadb.url, "mysql", { ...LIBRARIES.mysql, Prisma: prisma });
differentialCases("MySQL", mysql.url, "mysql", { ...LIBRARIES.mysql, Prisma: prisma });
differentialCases("SQLite", ":memory:", "sqlite", {
  "node:sqlite"(path) {
    const db = new DatabaseSync(path);
    db.exec(sqlFence("sqlite").schema);
    return { db, close: () => db.close() };
  },
});
