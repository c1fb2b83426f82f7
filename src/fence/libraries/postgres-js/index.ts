/** postgres.js 3 and 4. */
import {
  type Body,
  checkClient,
  checkText,
  createAdapter,
  type SqlAdapter,
  type Values,
} from "../../adapters/adapter.ts";
import type { Libraries, Library, Transaction } from "../../transaction/library.ts";
import { confinedToSession, guardPostgresJs, isVersion3, runReturnedQueries } from "./session.ts";

export const postgresJs: Library = {
  isTransaction: (client) => "savepoint" in client,
  confine: <Tx>(transaction: Transaction<Tx>) =>
    confinedToSession(transaction, (tx, session) => (isVersion3(tx) ? (session.confine(tx) as Tx) : undefined)),
  guard: guardPostgresJs,
  runResult: runReturnedQueries,
};

export function postgresJsAdapter<Tx extends { unsafe(sql: string, values: Values): unknown }>(
  libraries: Libraries,
  sql: { begin(mode: string, body: Body<Tx>): PromiseLike<unknown> },
  mode: string,
): SqlAdapter<Tx> {
  checkClient(libraries, sql, "begin", "the sql function of postgres.js");
  checkText(mode, "isolation level serializable");
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client: sql,
    begin: (body) => sql.begin(mode, body),
    query: (tx, text, values) => tx.unsafe(text, values),
  });
}
