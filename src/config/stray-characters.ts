/**
 * Refuses the characters that a shell line, a copied snippet or an editor leaves in a URL. In a name that selects the
 * locks, they would select other locks and so admit a second holder. Their percent-encoded forms are intentional.
 */
import { ConfigError } from "../runtime/errors.ts";

/** A final comma is left over from a list. */
const PUNCTUATION = /[;"'`‘’“”„\\]|,$/;
/** A file name can have an apostrophe, and Windows separates directories with backslashes. */
const PUNCTUATION_IN_PATH = /[;"`‘“”„]|,$/;
/** A space is visible only between other characters. U+FFFD replaces a byte that was decoded wrongly. */
const INVISIBLE = /^ | $|(?! )[\p{Z}\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}\ufffd]/u;

/** `encoded` is the part of the URL that `subject` names, as written. Throws `ConfigError`. */
export function refuseStrayCharacters(subject: string, encoded: string, kind: "name" | "file" = "name"): void {
  const [punctuation] = (kind === "file" ? PUNCTUATION_IN_PATH : PUNCTUATION).exec(encoded) ?? [];
  const stray = punctuation ?? INVISIBLE.exec(encoded)?.[0];
  if (stray === undefined) return;
  const escape = Buffer.from(stray).toString("hex").toUpperCase().replaceAll(/../g, "%$&");
  throw new ConfigError(
    `${subject} in the URL contains ${punctuation ?? describeInvisible(stray)}, which would select other locks. ` +
      `Remove it, or write it as ${escape} if it is part of the name.`,
  );
}

function describeInvisible(character: string): string {
  const codePoint = character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0");
  return `the ${character === "\ufffd" ? "replacement" : "invisible"} character U+${codePoint}`;
}
