/** Tells from the text of a statement whether it begins or ends a transaction. */

/**
 * Comments with at most one inside, strings, quoted names and dollar quotes. No group repeats, so a long string cannot
 * exhaust the stack.
 */
const STANDARD_NOISE =
  /--.*|\/\*[^]*?(?:\*\/|\/\*[^]*?\*\/[^]*?\*\/)|\b[Ee]'[^]*?(?<!\\)'|'[^']*'|"[^"]*"|(?<![\w$])(\$(?:[A-Za-z_\x80-\uffff][\w\x80-\uffff]*)?\$)[^]*?\1/g;
/** The same for MySQL, which runs the text of a comment that begins with `!` or `M!`. */
const MYSQL_NOISE = /(?:--(?!\S)|#).*|\/\*M?!\d*|\/\*[^]*?\*\/|\*\/(?!\*)|'[^]*?(?<!\\)'|"[^]*?(?<!\\)"|`[^`]*`/g;

const STANDARD_CONTROL = /^(BEGIN|START TRANSACTION|COMMIT|END|ABORT|PREPARE TRANSACTION|ROLLBACK(?!.* TO\b))\b/;
/** Transaction control, and the statements that cause an implicit commit. */
const MYSQL_CONTROL = [
  /^(BEGIN( WORK)?$|START|COMMIT|ROLLBACK(?!.* TO\b))\b/,
  /^(ALTER|RENAME|TRUNCATE|(CREATE|DROP)(?!( OR REPLACE)? TEMPORARY| PREPARE))\b/,
  /^(ANALYZE|CHECK|OPTIMIZE|REPAIR)( LOCAL| NO_WRITE_TO_BINLOG)? (TABLES?|VIEW)\b/,
  /^(LOCK|GRANT|REVOKE|FLUSH|RESET|INSTALL|UNINSTALL|CHANGE|STOP|CACHE INDEX|LOAD INDEX)\b/,
  /^SET (PASSWORD|DEFAULT ROLE|(.*[ ,.]|.*@@)?AUTOCOMMIT(?= ?:?=))\b/,
];
/** Triggers and stored functions cannot end a transaction, so these end it only by failing. */
const MYSQL_ORDINARY =
  /^[( ]*(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|LOAD DATA|DO|SHOW|EXPLAIN|USE|KILL|SIGNAL|GET|SAVEPOINT|RELEASE|ROLLBACK|CREATE|DROP|SET)\b/;

/** For PostgreSQL and SQLite, where no procedure and no DDL can end a transaction. */
export function isStandardControl(sql: string): boolean {
  if (!/begin|start|commit|end|rollback|abort|prepare/i.test(sql)) return false;
  // The body of a trigger or function contains semicolons too, and closes with END.
  let isInBody = false;
  for (const statement of statementsOf(sql, STANDARD_NOISE)) {
    if (isInBody) isInBody = statement !== "END";
    else if (STANDARD_CONTROL.test(statement)) return true;
    else isInBody = /^CREATE (.*\bBEGIN ATOMIC|(TEMP\w* )?TRIGGER .*\bBEGIN)\b(?! END$)/.test(statement);
  }
  return false;
}

/** Only the server can tell whether an "opaque" statement, such as a CALL, has ended the transaction. */
export function mysqlKindOf(sql: string): "ordinary" | "control" | "opaque" {
  // This spares a large INSERT the search for its strings.
  if (!sql.includes(";") && /^(SELECT|INSERT|UPDATE|DELETE)\b/i.test(sql)) return "ordinary";
  const statements = statementsOf(sql, MYSQL_NOISE).map((each) => each.replace(/^SET STATEMENT .*? FOR /, ""));
  if (statements.some((statement) => MYSQL_CONTROL.some((pattern) => pattern.test(statement)))) return "control";
  return statements.every((statement) => MYSQL_ORDINARY.test(statement)) ? "ordinary" : "opaque";
}

/** The statements of `sql` in upper case, with single spaces. */
function statementsOf(sql: string, noise: RegExp): string[] {
  // Without escaped backslashes, a quote is escaped exactly if a backslash precedes it.
  const text = sql.replaceAll("\\\\", "").replaceAll(noise, " ").replaceAll(/\s+/g, " ").toUpperCase();
  return text
    .split(";")
    .map((statement) => statement.trim())
    .filter((statement) => statement !== "");
}

/** The text of a statement that is a string, or a library's object that contains one. Otherwise empty. */
export function textOf(statement: unknown): string {
  const { sql, text, query } = Object(statement) as Record<string, unknown>;
  return [statement, sql, text, query].find((each) => typeof each === "string") ?? "";
}

/** Whether `statement` is the one with which a library ends a transaction. */
export function isCommitOrRollback(statement: unknown): boolean {
  return /^(commit|rollback);?$/i.test(textOf(statement));
}
