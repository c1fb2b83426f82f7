/**
 * Finds the values of an env file that the parser ends in the wrong place. The parser reports nothing: it skips what it
 * cannot read. So a value is judged by what follows it, and is refused if that closes something that the value opened.
 */
type Parse = (text: string) => Record<string, string>;

const QUOTING_ADVICE =
  "Put the value in single quotes, in double quotes if it has an apostrophe, or in backticks if it has both kinds.";
/** A value whose quote does not occur inside it, except after a backslash. */
const WELL_QUOTED = /^\s*(["'`])(?:\\\1|(?!\1).)*\1\s*$/s;
/** What an unquoted value can open and close. */
const BRACKETS = Object.entries({ "{": "}", "[": "]", "-----BEGIN": "-----END" });

/** One line, or the lines of one value. */
export interface Statement {
  readonly line: number;
  readonly text: string;
  /** The parser skips it, although it is neither blank nor a comment. */
  readonly isStray: boolean;
  /** Only an assignment has a name. The remaining fields are otherwise empty. */
  readonly name: string | undefined;
  readonly value: string;
  /** The text between the `=` and the comment. */
  readonly written: string;
  readonly quote: string | undefined;
  readonly comment: string;
}

export function statementsOf(text: string, parse: Parse): Statement[] {
  const lines = text.split(/\r\n?|\n/);
  // An assignment before each line is parsed only outside of values.
  const outside = parse(lines.map((line, index) => `holdfast.line.${index}=1\n${line}`).join("\n"));
  const starts = [...lines.keys()].filter((index) => `holdfast.line.${index}` in outside);
  return starts.map((start, index) => statementOf(lines.slice(start, starts[index + 1]).join("\n"), start + 1, parse));
}

function statementOf(text: string, line: number, parse: Parse): Statement {
  const [name, value] = Object.entries(parse(text)).at(0) ?? [undefined, ""];
  const rest = name === undefined ? "" : text.replace(/^[^=:]*./, "");
  const written = rest.split("#", count(value, "#") + 1).join("#");
  const quote = /^\s*(["'`])/.exec(written)?.[1];
  const isStray = name === undefined && !/^\s*(?:$|#|;|\/\/)/.test(text);
  return { line, text, isStray, name, value, written, quote, comment: rest.slice(written.length) };
}

/** Whether a `#` that was not meant as a comment ends the value. A quote inside a value exposes one, as in `'it's #1'`. */
export function isCut({ written, quote, comment }: Statement): boolean {
  // Templates write `KEY=# your key here`.
  if (written === "" && /^#(?:\s|$)/.test(comment)) return false;
  const isInWord = comment !== "" && !/\s$/.test(written);
  const isClosedInComment = quote !== undefined && hasUnopenedQuote(comment, quote);
  return WELL_QUOTED.test(written) ? isInWord && isClosedInComment : isInWord || isClosedInComment;
}

/** Completes a sentence about the variable. `later` are the statements after its assignment. */
export function syntaxProblem(assignment: Statement, later: Statement[]): string | undefined {
  const { line, written, value, quote, comment } = assignment;
  if (quote !== undefined && /\n.*=\s*["'`]\s*$/.test(written) && hasUnopenedQuote(comment, quote))
    return `has an unclosed quote, and so includes the lines up to line ${line + count(written, "\n")}. Close the quote.`;
  if (isCut(assignment)) return `ends at an unquoted #. ${QUOTING_ADVICE} Put a space before a comment.`;
  // The parser keeps the quotes unless they enclose the value. Those of `"a b" --flag` are closed nevertheless.
  if (quote !== undefined && value === written.trim() && countQuotes(value, quote) % 2 === 1)
    return `has an unclosed quote, or spans lines and contains its own quote. ${QUOTING_ADVICE}`;
  const rest = quote === undefined ? restOfUnquoted(value, later) : restOfQuoted(value, quote, later);
  if (rest === undefined) return undefined;
  const cause = quote === undefined ? "without quotes it ends with its line" : "ends early at its own quote";
  return `seems to continue on later lines (see line ${rest.line}), but ${cause}. ${QUOTING_ADVICE}`;
}

function restOfUnquoted(value: string, later: Statement[]): Statement | undefined {
  const [next] = later;
  // A shell joins these lines. A Windows path has earlier backslashes, and no space before the last one.
  if (/\s\\$/.test(value) ? next?.text.trim() : /^[^\\]+\\$/.test(value) && next?.isStray) return next;
  const [open, close] = BRACKETS.find(([each]) => value.startsWith(each)) ?? [];
  if (open === undefined || close === undefined || count(value, open) <= count(value, close)) return undefined;
  return later.find(({ text, isStray }) => isStray && count(text, close) > count(text, open));
}

/** The parser ends `"{"a":"b"` at its last quote. Such an unpaired quote makes even comments and assignments suspect. */
function restOfQuoted(value: string, quote: string, later: Statement[]): Statement | undefined {
  const innerQuotes = countQuotes(value, quote);
  for (const other of later) {
    if (innerQuotes === 0 && other.name !== undefined) break;
    const isSuspect = other.isStray || (innerQuotes % 2 === 1 && other.quote === undefined);
    if (!isSuspect) continue;
    const text = other.text.replace(/(?<=["'`])\s+#[^"'`]*$/, "").trimEnd();
    if (text.endsWith(quote) && hasUnopenedQuote(text, quote)) return other;
  }
  return undefined;
}

/** True for `b}"` and `b" c"`, and false for `echo "b"`, whose first quote begins a word. */
function hasUnopenedQuote(text: string, quote: string): boolean {
  const quotes = countQuotes(text, quote);
  return quotes % 2 === 1 || (quotes > 0 && !/[\s=:,([{]$/.test(text.slice(0, text.indexOf(quote))));
}

/** Counts neither escaped quotes nor apostrophes within a word. */
function countQuotes(text: string, quote: string): number {
  return count(text.replaceAll(/\\["'`]|\b'\b/g, ""), quote);
}

function count(text: string, part: string): number {
  return text.split(part).length - 1;
}
