/** Which statements begin or end a transaction. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { isStandardControl, mysqlKindOf } from "../../src/fence/transaction/scope/ending.ts";

function assertKinds(kindOf, table) {
  for (const [expected, statements] of table)
    for (const statement of statements) assert.equal(kindOf(statement), expected, statement.slice(0, 100));
}

test("on PostgreSQL and SQLite, only transaction control is refused", () => {
  assertKinds(isStandardControl, [
    [
      true,
      [
        "COMMIT",
        " end work ;",
        "\n\tBegin immediate",
        "start  transaction read only",
        "/* a */ commit and no chain -- b",
        "/* a /* b */ c */ COMMIT",
        "SELECT '\\'; COMMIT; SELECT ''",
        "SELECT 1 AS a$b$; COMMIT; SELECT 1 AS c$b$",
        "abort",
        "rollback\ntransaction and chain",
        "ROLLBACK; INSERT INTO t VALUES (1)",
        "PREPARE TRANSACTION 'a'",
        "DO $$ BEGIN NULL; END $$; END",
        "CREATE TRIGGER a AFTER INSERT ON t BEGIN SELECT 1; END; END",
        "CREATE FUNCTION f() RETURNS void BEGIN ATOMIC END; COMMIT",
      ],
    ],
    [
      false,
      [
        "ROLLBACK TO SAVEPOINT a",
        'rollback work to "a"',
        "INSERT INTO t VALUES ('; COMMIT; ', E'\\'; COMMIT; ')",
        'SELECT "; COMMIT; " -- ; COMMIT',
        "SELECT 1 /* /* a */ ; COMMIT */",
        "DO $body$ BEGIN NULL; COMMIT; END $body$",
        "DO $corps_é$ BEGIN NULL; END $corps_é$",
        "PREPARE transactions AS SELECT 1",
        "TRUNCATE t; LOCK TABLE t",
        "CREATE TABLE t (n); CREATE TRIGGER a AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE TRIGGER a AFTER INSERT ON t WHEN(1)BEGIN SELECT 1; END",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END",
      ],
    ],
  ]);
});

test("on MySQL, implicit commits are refused too, and the server is asked about what the text does not tell", () => {
  assertKinds(mysqlKindOf, [
    [
      "control",
      [
        "rollback",
        "ROLLBACK AND CHAIN;",
        "COMMIT",
        " begin work",
        "START TRANSACTION",
        "SELECT 1; ROLLBACK",
        "--\n-- Reset\n--\nTRUNCATE t",
        "TRUNCATE t",
        "create table t (n INT)",
        "DROP VIEW v",
        "# a\nALTER TABLE t ADD n INT",
        "RENAME TABLE a TO b",
        "LOCK TABLES t WRITE",
        "ANALYZE TABLE t",
        "CHECK TABLE t",
        "FLUSH TABLES",
        "GRANT ALL ON t TO u",
        "SET autocommit=1",
        "set @@session.autocommit = 0",
        "SET a = 1, @@autocommit := 1",
        "SET PASSWORD = 'a'",
        "/*! COMMIT */",
        "/*!40000 ALTER TABLE t DISABLE KEYS */",
        "SET STATEMENT a = 1 FOR DROP TABLE t",
      ],
    ],
    ["opaque", ["CALL p()", "EXECUTE s", "BEGIN NOT ATOMIC SELECT 1; END", "XA END 'a'", "ANALYZE SELECT 1"]],
    [
      "ordinary",
      [
        "",
        "/* route */ (SELECT 1)",
        "# a\nupdate t set a = '\\'; COMMIT', `; COMMIT` = \"; COMMIT\";",
        "SELECT 2*/* ; COMMIT; */3;",
        "--\nSELECT\n  start FROM t --",
        "ROLLBACK TO a",
        "CREATE TEMPORARY TABLE t (n INT); DROP TEMPORARY TABLE t; DROP PREPARE s",
        "SET @autocommit = 1, @old = @@autocommit",
        "SET SESSION wait_timeout = 1 /*M! , SESSION idle_transaction_timeout = 1 */",
        `INSERT INTO t VALUES (';${"\\'".repeat(5_000_000)}')`,
      ],
    ],
  ]);
});
