/** Mutates Lua and SQL, which Stryker does not support. The rules follow Stryker's, and keep the syntax valid. */
import type { Edit } from "./mutant.ts";

/** Each match of the pattern gives one mutant per replacement. */
type Rule = readonly [pattern: RegExp, ...replacements: string[]];

const COMMENT_OR_STRING = /--.*|'[^']*'|"[^"]*"/g;

const COMMON_RULES: readonly Rule[] = [
  [/ < /g, " <= ", " >= "],
  [/ <= /g, " < ", " > "],
  [/ > /g, " >= ", " <= "],
  [/ >= /g, " > ", " < "],
  [/ \+ /g, " - "],
  [/ - /g, " + "],
  [/(?<!SELECT|RETURNING) \* /g, " / "],
  [/ \/ /g, " * "],
  [/\btrue\b/gi, "false"],
  [/\bfalse\b/gi, "true"],
];

const LUA_RULES: readonly Rule[] = [
  ...COMMON_RULES,
  [/==/g, "~="],
  [/~=/g, "=="],
  [/\band\b/g, "or"],
  [/\bor\b/g, "and"],
  [/\bnot /g, ""],
  [/\bmath\.max\b/g, "math.min"],
  [/\bmath\.min\b/g, "math.max"],
  [/(?<=\b(?:else)?if ).+?(?= then\b)/g, "true", "false"],
  // A call that is a whole statement.
  [/(?<=^ *)(?<![,(]\s*)[\w.]+\(.*\)$/gm, ""],
];

const SQL_RULES: readonly Rule[] = [
  ...COMMON_RULES,
  // Elsewhere, `=` may be an assignment.
  [/(?<=\b(?:WHERE|AND|OR|ON|WHEN|IF|ELSIF)[ (]+[\w.@:]+) = /g, " <> "],
  [/ <> /g, " = "],
  [/(?<!BETWEEN \S+ )\bAND\b/g, "OR"],
  [/\bOR\b(?! REPLACE| IGNORE| UPDATE| DELETE)/g, "AND"],
  [/\bIS NULL\b/g, "IS NOT NULL"],
  [/\bIS NOT NULL\b/g, "IS NULL"],
  [/\bNOT (?!NULL|EXISTS \w)/g, ""],
  [/\bgreatest(?=\()/gi, "least"],
  [/\bleast(?=\()/gi, "greatest"],
  [/\bmax(?=\()/gi, "min"],
  [/\bmin(?=\()/gi, "max"],
  [/\bDESC\b/g, "ASC"],
  [/\bFOR (?:NO KEY )?UPDATE(?: SKIP LOCKED| NOWAIT)?/g, ""],
  [/(?<=\b(?:ELS)?IF ).+?(?= THEN\b)/g, "true", "false"],
];

export function scriptEdits(name: string, source: string): Edit[] {
  const code = source.replaceAll(COMMENT_OR_STRING, (text) => "_".repeat(text.length));
  const rules = name.endsWith(".lua") ? LUA_RULES : SQL_RULES;
  return rules.flatMap(([pattern, ...replacements]) =>
    [...code.matchAll(pattern)].flatMap((match) =>
      replacements.map((replacement) => ({ start: match.index, end: match.index + match[0].length, replacement })),
    ),
  );
}
