/**
 * Finds the quoted values of an env file that continue after the line at which the parser has ended them. It ends
 * `A="{"a":"b"` there, and skips the remaining lines or reads them as other variables.
 */
type Parse = (text: string) => Record<string, string>;

const OPENING_QUOTE = /^[^=:]+[=:]\s*(["'`])/;
/** Follows the last word of a line, before an optional comment. */
const CLOSING_QUOTE = /(["'`])(?:\s+#[^"'`]*)?\s*$/;

interface QuotedValue {
  readonly name: string;
  readonly quote: string;
}

/** Returns the names of the variables whose last assignment is cut short. */
export function continuedVariables(text: string, parse: Parse): Set<string> {
  const continued = new Set<string>();
  /** The values that contain their own quote, so that their end is uncertain. The keys are names. */
  const uncertain = new Map<string, string>();
  let previous: QuotedValue | undefined;
  for (const statement of statementsOf(text, parse)) {
    const [[name, value] = []] = Object.entries(parse(statement));
    const opening = name === undefined ? undefined : OPENING_QUOTE.exec(statement)?.[1];
    const closing = opening === undefined ? CLOSING_QUOTE.exec(statement)?.[1] : undefined;
    const isStray = name === undefined && !statement.trimStart().startsWith("#");
    if (closing !== undefined && (isStray || countQuotes(statement, closing) % 2 === 1)) {
      if (isStray && previous?.quote === closing) continued.add(previous.name);
      for (const [other, quote] of uncertain) {
        if (quote === closing && uncertain.delete(other)) continued.add(other);
      }
    }
    if (name === undefined) continue;
    continued.delete(name);
    uncertain.delete(name);
    previous = opening === undefined ? undefined : { name, quote: opening };
    if (opening !== undefined && countQuotes(value ?? "", opening) > 0) uncertain.set(name, opening);
  }
  return continued;
}

/** Counts those that no backslash escapes. */
export function countQuotes(text: string, quote: string): number {
  return text.replaceAll(`\\${quote}`, "").split(quote).length - 1;
}

/** Splits `text` into lines, except within a value. An assignment before each line is parsed only outside of values. */
function statementsOf(text: string, parse: Parse): string[] {
  const lines = text.split(/\r\n?|\n/);
  const outside = parse(lines.map((line, index) => `holdfast.line.${index}=1\n${line}`).join("\n"));
  const starts = [...lines.keys()].filter((index) => `holdfast.line.${index}` in outside);
  return starts.map((start, index) => lines.slice(start, starts[index + 1]).join("\n"));
}
