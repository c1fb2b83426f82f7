/**
 * `--store-env` and `--env-file`.
 *
 * Node looks for --env-file even among a script's arguments. It exits with 9 if the file is unreadable, drains a pipe
 * and applies NODE_OPTIONS, but sets no variable. Only `node --` prevents that, and the `env -S` that a shebang line
 * would need for it is missing from BusyBox.
 */
import { statSync } from "node:fs";
import { readSmallText, sizeLimit } from "../config/small-file.ts";
import { type Arguments, quoted } from "./arguments.ts";
import { isCut, type Statement, statementsOf, syntaxProblem } from "./env-syntax.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { isSameStore, refuseMovingPath, withoutLogin } from "./store-location.ts";

/** What `--store-env` reads. */
const OWN_VARIABLES = ["HOLDFAST_URL", "HOLDFAST_LABEL", "HOLDFAST_IMPORT"];
const FILE_OPTIONS = ["store-env", "env-file"] as const;
const NOT_UTF8 = "is not valid UTF-8. Save the file as UTF-8.";
/** The parser takes the end of `A='C:\data\'` for an escaped quote if a later line has a quote that can close the value. */
const FINAL_BACKSLASH = /^([^=\r\n]+=[ \t]*'[^'\r\n]*)\\(?='[ \t]*(?:#[^'\r\n]*)?$)/gm;

/** How far the rest of a value is searched for, which keeps the time for a large file linear. */
const MAX_CONTINUATION_LINES = 500;

type FileOption = (typeof FILE_OPTIONS)[number];
type Variables = NodeJS.Dict<string>;

interface EnvFile {
  readonly path: string;
  readonly variables: Variables;
  /** The variables and statements of the text that an editor shows, which lacks the invisible characters. */
  readonly visible: Variables;
  readonly statements: Statement[];
  /** The index of each variable's last assignment in `statements`. */
  readonly indexes: ReadonlyMap<string | undefined, number>;
}

const withheld: NodeJS.ProcessEnv = {};

/** Adds the variables of the given files to `environment`. Throws `Failure`. */
export async function applyEnvFiles(given: Arguments, environment: NodeJS.ProcessEnv): Promise<void> {
  const option = FILE_OPTIONS.find((each) => given.has(each));
  if (option === undefined) return;
  const files = await Promise.all(given.texts(option).map((path) => readEnvFile(option, path)));
  checkStore(given, option, files, environment["HOLDFAST_URL"]);
  // As in Node, a later file overrides an earlier one, and the environment overrides both.
  for (const file of files.toReversed()) {
    for (const [name, value] of Object.entries({ ...file.visible, ...file.variables })) {
      if (environment[name] !== undefined || (option === "store-env" && !OWN_VARIABLES.includes(name))) continue;
      const isUnusedUrl = option === "store-env" && name === "HOLDFAST_URL" && hasStoreOption(given);
      const problem = isUnusedUrl ? undefined : valueProblem(file, name);
      if (problem !== undefined) {
        const advice = OWN_VARIABLES.includes(name) ? "" : " To read only Holdfast's variables, use --store-env.";
        throw new Failure(EXIT.config, `${describeVariable(option, file, name)} ${problem}${advice}`);
      }
      environment[name] = value;
      if (option === "store-env") withheld[name] = undefined;
    }
  }
}

/** Unsets the variables of `--store-env` for COMMAND, where they would override the files that it loads itself. */
export function withheldVariables(): NodeJS.ProcessEnv {
  return withheld;
}

function assignmentOf(file: EnvFile, name: string): Statement | undefined {
  return file.statements[file.indexes.get(name) ?? -1];
}

/** A line of a secret can resemble an assignment, as base64 with its padding does. Only a usual name is shown. */
function describeVariable(option: FileOption, file: EnvFile, name: string): string {
  const assignment = assignmentOf(file, name);
  const isPadding = /^(?:=|["'`](?!\S))/.test(assignment?.written ?? "");
  const subject = /^[A-Z][A-Z\d_]*$/.test(name) && !isPadding ? name : "the variable";
  return `${subject} in --${option} ${quoted(file.path)}${assignment ? ` (line ${assignment.line})` : ""}`;
}

/** Each of these would give the variable another value than the file's author meant. The value may be a secret. */
function valueProblem(file: EnvFile, name: string): string | undefined {
  const value = file.variables[name];
  if (value === undefined || withoutInvisible(value).trim() !== file.visible[name]?.trim())
    return "has an invisible character or invalid UTF-8 outside its value. Retype the line.";
  const assignment = assignmentOf(file, name);
  const next = (file.indexes.get(name) ?? 0) + 1;
  const problem = assignment && syntaxProblem(assignment, file.statements.slice(next, next + MAX_CONTINUATION_LINES));
  if (problem !== undefined) return problem;
  const isSingleQuoted = assignment?.quote === "'" && !value.startsWith("'");
  if (value.includes("${") && !isSingleQuoted) {
    return "refers to another variable, which is not expanded. Write the complete value, or use single quotes for a literal ${…}.";
  }
  return value.includes("\ufffd") ? NOT_UTF8 : undefined;
}

function hasStoreOption(given: Arguments): boolean {
  return ["local", "url", "url-file"].some((option) => given.has(option));
}

/** Throws `Failure` unless an option, the files or the `inherited` URL select a store, and only one. */
function checkStore(given: Arguments, option: FileOption, files: EnvFile[], inherited: string | undefined): void {
  if (hasStoreOption(given)) return;
  const urlFile = files.findLast((file) => "HOLDFAST_URL" in file.visible);
  if (urlFile !== undefined) checkUrl(option, urlFile, inherited);
  else if (inherited === undefined && !given.has("kubeconfig") && !given.has("context")) {
    const source = `--${option} ${files.map(({ path }) => quoted(path)).join(", ")}`;
    throw new Failure(EXIT.config, `${source} does not set HOLDFAST_URL. Add HOLDFAST_URL=URL to it, or pass --url.`);
  }
}

/** Throws `Failure` unless the command will use the store that `file` names. */
function checkUrl(option: FileOption, file: EnvFile, inherited: string | undefined): void {
  const url = file.variables["HOLDFAST_URL"] ?? file.visible["HOLDFAST_URL"] ?? "";
  const source = `HOLDFAST_URL in --${option} ${quoted(file.path)}`;
  // The inherited URL may come from the same file, through a loader that has expanded its references.
  const isExpanded = inherited !== undefined && inherited !== url && hasReference(url);
  const problem = isExpanded ? undefined : urlProblem(url, assignmentOf(file, "HOLDFAST_URL"));
  if (problem !== undefined) throw new Failure(EXIT.config, `${source} ${problem}`);
  if (url === "" || hasReference(withoutLogin(url))) return;
  if (inherited !== undefined && !isSameStore(url, inherited)) {
    const advice = "Unset the variable, make both the same, or pass --url.";
    throw new Failure(EXIT.config, `${source} and in the environment name different stores. ${advice}`);
  }
  refuseMovingPath(url, file.path, source);
}

/** Each of these would select another store than the file's author meant. */
function urlProblem(url: string, assignment: Statement | undefined): string | undefined {
  if (assignment && isCut(assignment))
    return "ends at an unquoted #. Write %23 for a literal #, or put a space before a comment.";
  if (hasReference(url)) {
    return "refers to another variable, which is not expanded. Write the complete URL, with %24 for a literal $.";
  }
  if (/^sqlite:.*[\r\n]/i.test(url.trim())) {
    return String.raw`contains a line break, which is what \n and \r mean in double quotes. Use single quotes.`;
  }
  return url.includes("\ufffd") ? NOT_UTF8 : undefined;
}

/** A `$` is literal in a password, where it cannot select another store, and in MongoDB's `authSource=$external`. */
function hasReference(url: string): boolean {
  const rest = url.replaceAll(/(\/\/[^/:]*):[^/]*@/g, "$1@").replaceAll(/password=[^&]*|=\$external\b/gi, "");
  return url.includes("${") || /\$[a-z_(]/i.test(rest);
}

async function readEnvFile(option: FileOption, path: string): Promise<EnvFile> {
  const text = readEnvText(option, path);
  // Node's `parseEnv` loses a variable after an indented line or a trailing blank, depending on its version.
  const { parse } = await import("dotenv");
  // The text has no NUL, which can therefore hide a backslash from the parser.
  const masked = text.replaceAll(FINAL_BACKSLASH, "$1\0");
  const read = (source: string): Variables =>
    Object.fromEntries(Object.entries(parse(source)).map(([name, value]) => [name, value.replaceAll("\0", "\\")]));
  const shown = withoutInvisible(masked);
  const statements = statementsOf(shown, parse);
  const indexes = new Map(statements.map(({ name }, index) => [name, index]));
  return { path, variables: read(masked), visible: read(shown), statements, indexes };
}

function withoutInvisible(text: string): string {
  return text.replaceAll(/(?![\0\t-\r])[\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}\ufffd]/gu, "");
}

function readEnvText(option: FileOption, path: string): string {
  let text: string | undefined;
  try {
    // Opening a named pipe could block forever.
    if (statSync(path).isFile()) text = readSmallText(path, "env");
  } catch (error) {
    throw new Failure(
      EXIT.config,
      `cannot read --${option} ${quoted(path)} (${(error as NodeJS.ErrnoException).code})`,
    );
  }
  if (text === undefined) {
    const requirement = `--${option} ${quoted(path)} must be a regular file of at most ${sizeLimit("env")}`;
    throw new Failure(EXIT.config, `${requirement}. To read the URL from a pipe, use --url-file.`);
  }
  // The >> of Windows PowerShell appends UTF-16 even to a UTF-8 file, and the parser would skip those lines.
  if (text.includes("\0")) {
    throw new Failure(EXIT.config, `--${option} ${quoted(path)} contains NUL bytes, as UTF-16 does. Save it as UTF-8.`);
  }
  return text;
}
