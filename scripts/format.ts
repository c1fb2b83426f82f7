/** Formats generated files as `npm run format` would. */
import { format } from "oxfmt";
import config from "../.oxfmtrc.json" with { type: "json" };

/** The extension of `path` selects the language. */
export async function formatted(path: string, text: string): Promise<string> {
  const { code, errors } = await format(path, text, config);
  if (errors.length > 0) throw new Error(`Cannot format ${path}: ${errors.map(({ message }) => message).join("; ")}`);
  return code;
}
