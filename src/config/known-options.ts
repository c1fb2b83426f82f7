/** A misspelled option is refused: ignored, `{ timeout: 5_000 }` would wait for ever, and `{ minReplica: 1 }` for no replica. */
import { ConfigError } from "../runtime/errors.ts";

/** Throws `ConfigError` for an option that is not one of `known`. Options that are undefined count as left out. */
export function checkKnown(options: object | null, known: readonly string[]): void {
  for (const option in options) {
    if (known.includes(option) || options[option as keyof typeof options] === undefined) continue;
    throw new ConfigError(
      `there is no option ${JSON.stringify(option.slice(0, 40))} here; there are ${known.join(", ")}`,
    );
  }
}
