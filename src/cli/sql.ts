/** `holdfast sql`: prints the script that creates or migrates the tables, for accounts without DDL privileges. */
import { nearest } from "../config/nearest.ts";
import { type Arguments, quoted, UsageError } from "./arguments.ts";
import { print } from "./output.ts";

const SCRIPTS: ReadonlyMap<string, () => Promise<string>> = new Map([
  ["mysql", async () => (await import("../engines/mysql/index.ts")).schemaSql()],
  ["postgres", async () => (await import("../engines/postgres/index.ts")).schemaSql()],
]);

const ALIASES: ReadonlyMap<string, string> = new Map([
  ["mariadb", "mysql"],
  ["postgresql", "postgres"],
  ["pg", "postgres"],
]);

export async function sql(given: Arguments): Promise<number> {
  const [database, ...more] = given.positionals;
  if (database === undefined || more.length > 0) {
    throw new UsageError("sql requires one argument, mysql or postgres", ["sql", "mysql"]);
  }
  const script = SCRIPTS.get(ALIASES.get(database) ?? database);
  if (script === undefined) {
    const meant = nearest(database.toLowerCase(), [...SCRIPTS.keys()]);
    const problem = `the database must be mysql or postgres; received ${quoted(database)}`;
    throw meant === undefined ? new UsageError(problem) : new UsageError(problem, ["sql", meant]);
  }
  await print(await script());
  return 0;
}
