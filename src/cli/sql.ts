/** `holdfast sql mysql` and `holdfast sql postgres`: the tables and the least privileges, for a database in which the locks may not make tables. */
import { type Arguments, UsageError } from "./arguments.ts";
import { nearest } from "../config/nearest.ts";
import { print } from "./output.ts";

/** The engines whose tables may be made by hand, and what prints them. */
const SCHEMAS: Readonly<Record<string, () => Promise<string>>> = {
  mysql: async () => (await import("../engines/mysql/index.ts")).schemaSql(),
  postgres: async () => (await import("../engines/postgres/index.ts")).schemaSql(),
};

const OTHER_NAMES: Readonly<Record<string, string>> = { mariadb: "mysql", postgresql: "postgres" };

export async function sql(given: Arguments): Promise<number> {
  const [database, ...more] = given.positionals;
  if (database === undefined || more.length > 0)
    throw new UsageError("say for which database, mysql or postgres", ["sql", "mysql"]);
  const schema = Object.hasOwn(SCHEMAS, database) ? SCHEMAS[database] : undefined;
  if (schema === undefined) {
    const meant = nearest(database, Object.keys(SCHEMAS)) ?? OTHER_NAMES[database];
    const problem = `no tables are needed for ${JSON.stringify(database)}`;
    throw meant === undefined ? new UsageError(problem) : new UsageError(problem, ["sql", meant]);
  }
  await print(await schema());
  return 0;
}
