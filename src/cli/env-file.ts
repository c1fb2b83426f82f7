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
import { continuedVariables, countQuotes } from "./env-continuations.ts";
import { EXIT, Failure } from "./exit-codes.ts";
import { isSameStore, refuseMovingPath, withoutLogin } from "./store-location.ts";

/** What `--store-env` reads. */
const OWN_VARIABLES = ["HOLDFAST_URL", "HOLDFAST_LABEL", "HOLDFAST_IMPORT"];
const FILE_OPTIONS = ["store-env", "env-file"] as const;
const NOT_UTF8 = "is not valid UTF-8. Save the file as UTF-8.";
const QUOTING_ADVICE =
  "Put the value in single quotes, in double quotes if it has an apostrophe, or in backticks if it has both kinds.";
/** A value whose quote does not occur inside it, except after a backslash. */
const WELL_QUOTED = /^(["'`])(?:\\\1|(?!\1).)*\1\s*$/;

type FileOption = (typeof FILE_OPTIONS)[number];
type Variables = NodeJS.Dict<string>;

interface EnvFile {
  readonly path: string;
  readonly variables: Variables;
  /** Whether a `#` that was not meant as a comment ends the variable's value. */
  readonly isCut: (name: string) => boolean;
  /** Whether an invisible character or an invalid byte makes the parser skip the variable's last assignment. */
  readonly isObscured: (name: string) => boolean;
  /** Whether the parser found no closing quote, and so kept the opening one and only the first line. */
  readonly isUnclosed: (name: string) => boolean;
  /** Whether a later line, which the parser did not include, ends with the value's quote. */
  readonly isContinued: (name: string) => boolean;
  readonly isSingleQuoted: (name: string) => boolean;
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
    for (const [name, value] of Object.entries(file.variables)) {
      if (environment[name] !== undefined || (option === "store-env" && !OWN_VARIABLES.includes(name))) continue;
      const isUnusedUrl = option === "store-env" && name === "HOLDFAST_URL" && hasStoreOption(given);
      const problem = isUnusedUrl ? undefined : valueProblem(file, name);
      if (problem !== undefined) {
        const advice = OWN_VARIABLES.includes(name) ? "" : " To read only Holdfast's variables, use --store-env.";
        throw new Failure(EXIT.config, `${name} in --${option} ${quoted(file.path)} ${problem}${advice}`);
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

/** Each of these would give the variable another value than the file's author meant. The value may be a secret. */
function valueProblem(file: EnvFile, name: string): string | undefined {
  const value = file.variables[name] ?? "";
  if (file.isObscured(name)) return "has an invisible character or invalid UTF-8 before its =. Retype the line.";
  if (file.isCut(name)) return `ends at an unquoted #. ${QUOTING_ADVICE} Put a space before a comment.`;
  if (file.isUnclosed(name))
    return `has an unclosed quote, or spans lines and contains its own quote. ${QUOTING_ADVICE}`;
  if (file.isContinued(name))
    return `seems to continue on later lines, but ends early at its own quote. ${QUOTING_ADVICE} Remove other stray lines.`;
  if (value.includes("${") && !file.isSingleQuoted(name)) {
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
  const urlFile = files.findLast((file) => "HOLDFAST_URL" in file.variables);
  if (urlFile !== undefined) checkUrl(option, urlFile, inherited);
  else if (inherited === undefined && !given.has("kubeconfig") && !given.has("context")) {
    const source = `--${option} ${files.map(({ path }) => quoted(path)).join(", ")}`;
    throw new Failure(EXIT.config, `${source} does not set HOLDFAST_URL. Add HOLDFAST_URL=URL to it, or pass --url.`);
  }
}

/** Throws `Failure` unless the command will use the store that `file` names. */
function checkUrl(option: FileOption, file: EnvFile, inherited: string | undefined): void {
  const url = file.variables["HOLDFAST_URL"] ?? "";
  const source = `HOLDFAST_URL in --${option} ${quoted(file.path)}`;
  // The inherited URL may come from the same file, through a loader that has expanded its references.
  const isExpanded = inherited !== undefined && inherited !== url && hasReference(url);
  const problem = isExpanded ? undefined : urlProblem(url, file.isCut("HOLDFAST_URL"));
  if (problem !== undefined) throw new Failure(EXIT.config, `${source} ${problem}`);
  if (url === "" || hasReference(withoutLogin(url))) return;
  if (inherited !== undefined && !isSameStore(url, inherited)) {
    const advice = "Unset the variable, make both the same, or pass --url.";
    throw new Failure(EXIT.config, `${source} and in the environment name different stores. ${advice}`);
  }
  refuseMovingPath(url, file.path, source);
}

/** Each of these would select another store than the file's author meant. */
function urlProblem(url: string, isCut: boolean): string | undefined {
  if (isCut) return "ends at an unquoted #. Write %23 for a literal #, or put a space before a comment.";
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
  const variables = parse(text);
  // The parser does not say how a value was written. That shows when the syntax is escaped, or replaced by NUL.
  const withoutComments = parse(text.replaceAll(/(?<=\S)#/g, "\0"));
  const escaped = parse(text.replaceAll(/[%#"'`]/g, (character) => `%${character.charCodeAt(0).toString(16)}`));
  const lineOf = (name: string): string => decodeURIComponent(escaped[name] ?? "");
  const withCleanNames = parse(text.replaceAll(/^[^=:\r\n]+/gm, withoutInvisible));
  const continued = continuedVariables(text, parse);
  return {
    path,
    variables: { ...withCleanNames, ...variables },
    isObscured: (name) =>
      variables[name] === undefined ||
      withoutInvisible(variables[name]) !== withoutInvisible(withCleanNames[name] ?? ""),
    isCut: (name) =>
      withoutComments[name]?.startsWith(`${variables[name]}\0`) === true ||
      isCutInQuotes(lineOf(name), variables[name] ?? ""),
    isUnclosed: (name) => hasUnclosedQuote(lineOf(name), variables[name] ?? ""),
    isContinued: (name) => continued.has(name),
    isSingleQuoted: (name) => lineOf(name).startsWith("'") && !variables[name]?.startsWith("'"),
  };
}

function withoutInvisible(text: string): string {
  return text.replaceAll(/[\p{Cf}\ufffd]/gu, "");
}

/** A quote inside a quoted value exposes a `#`, as in `'it's#1'`. `line` is the text that follows the `=`. */
function isCutInQuotes(line: string, value: string): boolean {
  const [quote] = /^["'`]/.exec(line) ?? [];
  const parts = line.split("#");
  const partsInValue = value.split("#").length;
  if (quote === undefined || parts.length <= partsInValue) return false;
  const kept = parts.slice(0, partsInValue).join("#");
  const isInWord = /\S$/.test(kept);
  const isQuoteInComment = parts.slice(partsInValue).some((part) => part.includes(quote));
  return WELL_QUOTED.test(kept) ? isInWord && isQuoteInComment : isInWord || isQuoteInComment;
}

/** `line` is the text that follows the `=`. The quote in `"a b" --flag` is closed, although the parser keeps it. */
function hasUnclosedQuote(line: string, value: string): boolean {
  const [quote] = /^["'`]/.exec(line) ?? [];
  if (quote === undefined || !value.startsWith(quote) || line.startsWith(quote + quote)) return false;
  return countQuotes(value, quote) % 2 === 1;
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
