/** Each engine declares its options once, in a table that serves both its factory and its URL. */
import { ConfigError } from "../runtime/errors.ts";
import { checkKnown } from "./known-options.ts";

export interface Option<T> {
  /** Completes "NAME must be …". */
  readonly expected: string;
  readonly accepts: (value: unknown) => value is T;
  /** Converts the text of a URL parameter. Without it, the option exists only in the factory. */
  readonly parse?: (text: string) => unknown;
  /** The name of the URL parameter, if it differs from that of the option. */
  readonly parameter?: string;
  /** The option is a list, to which both the URL and the factory can add. */
  readonly isAdditive?: boolean;
}

export type OptionTable = Readonly<Record<string, Option<unknown>>>;
export type OptionValues<Table extends OptionTable> = {
  -readonly [Name in keyof Table]?: Table[Name] extends Option<infer T> ? T : never;
};

export const booleanOption: Option<boolean> = {
  expected: "true or false",
  accepts: (value) => typeof value === "boolean",
  parse: (text) => (/^(true|1|on|yes|)$/i.test(text) ? true : /^(false|0|off|no)$/i.test(text) ? false : text),
};

export function numberOption(min: number, max: number): Option<number> {
  return {
    expected: `between ${min} and ${max}`,
    accepts: (value): value is number => typeof value === "number" && value >= min && value <= max,
    parse: (text) => (text.trim() === "" || Number.isNaN(Number(text)) ? text : Number(text)),
  };
}

export function stringOption(expected = "a string", pattern?: RegExp): Option<string> {
  return {
    expected,
    accepts: (value): value is string => typeof value === "string" && (pattern?.test(value) ?? true),
    parse: (text) => text,
  };
}

/** An option that a URL cannot express, such as a client or a clock. The engine validates it. */
export function factoryOption<T>(): Option<T> {
  return { expected: "defined", accepts: (value): value is T => value !== undefined };
}

/**
 * Validates and merges factory options and URL parameters, and removes the table's entries from `parameters`. Throws
 * `ConfigError` if the two disagree. Options that are set in neither place are absent from the result.
 */
export function readOptions<Table extends OptionTable>(
  table: Table,
  options: object,
  parameters: Map<string, string> = new Map(),
): OptionValues<Table> {
  if (typeof options !== "object" || options === null) {
    throw new ConfigError(`options must be an object; received ${describe(options)}`);
  }
  checkKnown(options, Object.keys(table));
  const values: Record<string, unknown> = {};
  for (const [name, { expected, accepts, parse, parameter = name, isAdditive }] of Object.entries(table)) {
    const text = parse && parameters.get(parameter);
    if (text !== undefined) parameters.delete(parameter);
    const fromUrl = text === undefined ? undefined : parse?.(text);
    const value = (options as Record<string, unknown>)[name] ?? fromUrl;
    if (value === undefined) continue;
    if (!accepts(value)) {
      throw new ConfigError(`${value === fromUrl ? parameter : name} must be ${expected}; received ${describe(value)}`);
    }
    const { isDeepStrictEqual } = process.getBuiltinModule("node:util");
    if (fromUrl !== undefined && !isAdditive && !isDeepStrictEqual(fromUrl, value)) {
      throw new ConfigError(`the option ${name} contradicts the ${parameter} in the URL. Remove one of them.`);
    }
    values[name] = isAdditive ? [...new Set([fromUrl ?? [], value].flat())] : value;
  }
  return values as OptionValues<Table>;
}

/** Never quotes a string, which could be a misplaced secret. */
function describe(value: unknown): string {
  if (typeof value === "string") return value === "" ? "an empty string" : "a string that is not valid here";
  return typeof value === "number" || typeof value === "boolean" || value === null
    ? String(value)
    : `type ${typeof value}`;
}
