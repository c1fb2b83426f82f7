/** Parses a .env file as Node does, and finds the values that its author or another loader would read differently. */
import { parseEnv } from "node:util";

export type Variables = NodeJS.Dict<string>;

export interface ParsedEnv {
  readonly variables: Variables;
  /** What follows a `#` that ends HOLDFAST_URL in the middle of a word. */
  readonly lostUrlPart: string | undefined;
}

/** A Unicode noncharacter, which no file contains. */
const PLACEHOLDER = "\ufdd0";
/** A comment or a quoted value, which is captured, or else indentation or the blanks of an empty value. */
const STRAY_BLANKS = /(#.*|=[ \t]*(["'`])[^]*?\2)|^[ \t]+|(?<==)[ \t]+$/gm;

export function parseEnvText(text: string): ParsedEnv {
  // Node 22 adds an indented line to the next name. Node 24 takes the line after "NAME= " as that variable's value.
  const lines = text.replaceAll(/\r\n?/g, "\n").replaceAll(STRAY_BLANKS, "$1");
  const variables = parseEnv(lines);
  const cutUrl = `${variables["HOLDFAST_URL"]}${PLACEHOLDER}`;
  const wholeUrl = parseEnv(lines.replaceAll(/(?<=\S)#/g, PLACEHOLDER))["HOLDFAST_URL"];
  return { variables, lostUrlPart: wholeUrl?.startsWith(cutUrl) ? wholeUrl.slice(cutUrl.length) : undefined };
}

/** Passwords and hashes contain a literal `$`, so `$NAME` counts only if it is defined or is a word in capitals. */
export function mayHaveReference(value: string, defined: Variables): boolean {
  if (/\$\{\w|(?<![\w$])\$[A-Z_][A-Z\d_]+\b/.test(value)) return true;
  return [...value.matchAll(/\$(\w+)/g)].some(([, name = ""]) => Object.hasOwn(defined, name));
}

/** Only a reference that cannot be meant literally. A password or MongoDB's `$external` has a literal `$`. */
export function urlHasReference(url: string): boolean {
  return /^\$|\$\{/.test(url) || /\$[A-Z_]/.test(withoutLogin(url).replaceAll(/password=[^&]*/gi, ""));
}

export function withoutLogin(url: string): string {
  return url.trim().replaceAll(/\/\/[^/]*@/g, "//");
}
