/**
 * Rejects misspelled options. If they were ignored, `{ timeout: 5_000 }` would wait forever, and `{ minReplica: 1 }`
 * would wait for no replica.
 */
import { ConfigError } from "../runtime/errors.ts";
import { warnOnce } from "../runtime/warning.ts";

/** Throws `ConfigError` for an option that is not in `known`. Undefined options count as absent. */
export function checkKnown(options: object | null, known: readonly string[]): void {
  const problem = unknownOption(options, known);
  if (problem !== undefined) throw new ConfigError(problem);
}

/** For functions that accepted unknown options in earlier releases, where an error would break working programs. */
export function warnUnknown(options: object | null, known: readonly string[], functionName: string): void {
  const problem = unknownOption(options, known);
  if (problem !== undefined) warnOnce("HOLDFAST_UNKNOWN_OPTION", `${functionName}() ignores an option: ${problem}`);
}

function unknownOption(options: object | null, known: readonly string[]): string | undefined {
  for (const option in options) {
    if (known.includes(option) || options[option as keyof typeof options] === undefined) continue;
    if (option === "_events")
      return "expected options but received a client or pool. Pass it as { client } or { pool }.";
    return `there is no option ${JSON.stringify(option.slice(0, 40))} here; valid options are ${known.join(", ")}`;
  }
  return undefined;
}
