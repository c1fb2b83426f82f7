/** Converts a statement of the fence to the forms that ORMs require. */
import type { Values } from "./adapter.ts";

const PLACEHOLDER = /\?|\$(\d+)/g;

/** The text with `?`, and one value for each placeholder. `$1` can occur several times. */
export function asPositional(text: string, values: Values): [string, Values] {
  const repeated = [...text.matchAll(PLACEHOLDER)].flatMap(
    ([, number], index) => values[number ? Number(number) - 1 : index] ?? [],
  );
  return [text.replaceAll(PLACEHOLDER, "?"), repeated];
}

/** The arguments of a template tag. */
export function asTemplate(text: string, values: Values): [TemplateStringsArray, ...Values] {
  const [positional, repeated] = asPositional(text, values);
  const strings = positional.split("?");
  return [Object.assign(strings, { raw: strings }), ...repeated];
}
