/** The `labels` option. */
import type { Option } from "../../config/option-table.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { DNS_SUBDOMAIN, MANAGER_LABEL } from "./schema.ts";

export type Labels = Readonly<Record<string, string>>;

const WORD = /^[a-z0-9](?:[-\w.]{0,61}[a-z0-9])?$/i;
const WORD_RULE = "at most 63 letters, digits and inner hyphens, underscores or dots";

export const labelsOption: Option<Labels> = {
  expected: "an object of strings or, in a URL, pairs with distinct keys such as team=billing,app=poller",
  accepts: (value): value is Labels =>
    Object.prototype.toString.call(value) === "[object Object]" &&
    Object.values(value as object).every((each) => typeof each === "string"),
  parse(text) {
    const pairs = text.split(",").map((pair) => pair.split("="));
    const isValid =
      pairs.every((pair) => pair.length === 2) && new Set(pairs.map(([key]) => key)).size === pairs.length;
    return isValid ? Object.fromEntries(pairs) : text;
  },
};

/** Throws `ConfigError` for a label that Holdfast uses, or that would make the server reject every write. */
export function checkLabels(labels: Labels): void {
  for (const [key, value] of Object.entries(labels)) {
    const shown = JSON.stringify(key.slice(0, 100));
    const [, prefix, name = ""] = /^(?:(.*)\/)?(.*)$/s.exec(key) ?? [];
    if (!WORD.test(name) || (prefix !== undefined && !DNS_SUBDOMAIN.test(prefix))) {
      throw new ConfigError(
        `a key in labels must be ${WORD_RULE}, optionally after a DNS name and /; received ${shown}`,
      );
    }
    if (prefix === "holdfast" || key === MANAGER_LABEL) {
      throw new ConfigError(`labels must not contain ${shown}, which is reserved for Holdfast`);
    }
    if (value !== "" && !WORD.test(value))
      throw new ConfigError(`the value of ${shown} in labels must be ${WORD_RULE}`);
  }
}
