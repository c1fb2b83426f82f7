/**
 * Refuses the characters that a shell line, a copied snippet or an editor leaves in a URL. In a name that selects the
 * locks, they would select other locks and so admit a second holder. In a string, their percent-encoded forms are
 * intentional.
 */
import { unescape } from "node:querystring";
import { ConfigError } from "../runtime/errors.ts";

/** Any value of these is valid, so the server cannot notice a damaged one. */
export const NAME_PARAMETERS: RegExp = /^(prefix|keyPrefix|holdfastSchema|root|database|dbName|ttlAttribute)$/i;

/** A final comma is left over from a list. */
const PUNCTUATION = /[;"'`‘’“”„\\]|,$/;
/** A file name can have an apostrophe, and Windows separates directories with backslashes. */
const PUNCTUATION_IN_PATH = /[;"`‘“”„]|,$/;
/** A space is visible only between other characters. U+FFFD replaces a byte that was decoded wrongly. */
const INVISIBLE = /^ | $|(?! )[\p{Z}\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}\ufffd]/u;

type Kind = "name" | "file";

/** `encoded` is the part of the URL that `subject` names, as written. Throws `ConfigError`. */
export function refuseStrayCharacters(subject: string, encoded: string, kind: Kind = "name"): void {
  refuse(subject, encoded, kind, "");
}

/** A `URL` object percent-encodes characters itself, so their encoded forms show no intent. Throws `ConfigError`. */
export function refuseEncodedStrayCharacters({ href, protocol, pathname }: URL): void {
  const check = (subject: string, encoded: string, kind: Kind = "name"): void => {
    // The parser refuses an unencoded character, and may know a better cause, such as a misplaced host.
    if (punctuationOf(kind).test(encoded)) return;
    refuse(subject, unescape(encoded), kind, " In that case, pass a string instead of a URL object.");
  };
  if (protocol === "sqlite:") check("the path", pathname, "file");
  if (protocol === "zookeeper:") check("the root", pathname);
  if (protocol.startsWith("mongodb")) check("the database", pathname);
  // A Redlock URL has a query for each node, and the next node's login follows it.
  const withoutLogins = href.replaceAll(/\/\/[^/?]*@/g, "//");
  for (const [, name = "", value = ""] of withoutLogins.matchAll(/[?&](\w+)=([^?&]*)/g)) {
    if (NAME_PARAMETERS.test(name)) check(name, value);
  }
}

function refuse(subject: string, text: string, kind: Kind, advice: string): void {
  const [punctuation] = punctuationOf(kind).exec(text) ?? [];
  const stray = punctuation ?? INVISIBLE.exec(text)?.[0];
  if (stray === undefined) return;
  const escape = Buffer.from(stray).toString("hex").toUpperCase().replaceAll(/../g, "%$&");
  throw new ConfigError(
    `${subject} in the URL contains ${punctuation ?? describeInvisible(stray)}, which would select other locks. ` +
      `Remove it, or write it as ${escape} if it is part of the name.${advice}`,
  );
}

function punctuationOf(kind: Kind): RegExp {
  return kind === "file" ? PUNCTUATION_IN_PATH : PUNCTUATION;
}

function describeInvisible(character: string): string {
  const codePoint = character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0");
  return `the ${character === "\ufffd" ? "replacement" : "invisible"} character U+${codePoint}`;
}
