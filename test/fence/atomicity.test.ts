/** A short run of the transactions' property. atomicity-long.test.ts adds MySQL and other versions of the libraries. */
import { after, describe, mock } from "node:test";
import { sample } from "../support/extent.ts";
import { mysqlDatabase, postgresDatabase, sqliteDatabase } from "./atomicity/databases.ts";
import { atomicityCases } from "./atomicity/property.ts";
import { SUBJECTS } from "./atomicity/subjects.ts";

const RUNS = 30;

// Sequelize logs each failed rollback.
mock.method(console, "warn", () => {});
const databases = await Promise.all([postgresDatabase(), mysqlDatabase("MariaDB"), sqliteDatabase()]);
after(() => Promise.all(databases.map((database) => database.stop())));

describe("transactions", { concurrency: true }, () => {
  for (const database of databases) {
    const subjects = sample(Object.entries(SUBJECTS[database.dialect]), 3);
    atomicityCases(database, Object.fromEntries(subjects), RUNS);
  }
});
