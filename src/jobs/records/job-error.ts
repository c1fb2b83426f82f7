/** What a callback has thrown, as text that can be logged and stored. */
import { inspect } from "node:util";
import { printable } from "../../runtime/errors.ts";
import { withoutSecrets } from "../../runtime/secrets.ts";
import type { JobError } from "../job.ts";

const MAX_NAME_LENGTH = 40;
const MAX_MESSAGE_LENGTH = 200;
/** Redaction sees this much, so that it finds a secret of which the stored part has only the beginning. */
const MAX_SEARCHED_LENGTH = 5_000;

/** Each pattern captures the text that precedes a secret. */
const CREDENTIALS = [
  // The login of a URL, which can be a token alone.
  /(:\/\/)[^\s/]+(?=@)/g,
  // Its query and fragment.
  /(:\/\/[^\s?#]*[?#])\S+/g,
  /(\bBearer )\S+/g,
  // A named value, as in a connection string, a command line, a header or JSON.
  /((?:password|passwd|pwd|secret|token|api[-_]?key|access[-_]?key|authorization)["']?\s*[=:]\s*)(?:"[^"]*"|'[^']*'|(?:Basic |Bearer )?\S+)/gi,
];

/** A callback can throw any value, including one that has no `toString`. */
export function messageOf(error: unknown): string {
  return error instanceof Error && typeof error.message === "string" ? error.message : inspect(error, { depth: 0 });
}

/** Undefined for the error of a command, which has only its exit code. */
export function errorOf(error: unknown): JobError | undefined {
  const message = messageOf(error);
  if (message === "" && Object.hasOwn(Object(error), "exitCode")) return undefined;
  return { name: storable(classOf(error), MAX_NAME_LENGTH), message: storable(message, MAX_MESSAGE_LENGTH) };
}

/** Many subclasses of `Error` do not set `name`. */
function classOf(error: unknown): string {
  if (!(error instanceof Error)) return typeof error;
  const { name }: { readonly name: unknown } = error;
  return name === "Error" ? error.constructor.name || name : String(name);
}

function storable(text: string, maxLength: number): string {
  let redacted = withoutSecrets(text.slice(0, MAX_SEARCHED_LENGTH));
  for (const pattern of CREDENTIALS) redacted = redacted.replaceAll(pattern, "$1***");
  return shortened(printable(redacted.replaceAll(/\s+/g, " ").trim()), maxLength);
}

export function shortened(text: string, maxLength: number): string {
  return (text.length <= maxLength ? text : `${text.slice(0, maxLength - 1)}…`).toWellFormed();
}
