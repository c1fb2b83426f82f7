/** Redis settings that administrators change. Locks must work with all of them. */
import type { SeededRandom } from "../random.ts";

/** One value is chosen from each line. The first is the default. */
const SETTINGS = [
  ["timeout 0", "timeout 1"], // seconds; then idle connections are closed
  ["hash-max-listpack-entries 128", "hash-max-listpack-entries 0"],
  ["lazyfree-lazy-expire no", "lazyfree-lazy-expire yes"],
  ["lua-time-limit 5000", "lua-time-limit 1"], // ms; a script that takes longer makes the server refuse other commands meanwhile
  ["hz 10", "hz 1"],
] as const;

export function redisSettings(random: SeededRandom): string[] {
  return SETTINGS.map((choices) => random.pick<string>(choices));
}

/** Describes the settings that differ from the defaults. */
export function unusual(settings: readonly string[]): string {
  const named = settings.filter((setting, index) => setting !== SETTINGS[index]?.[0]);
  return named.length === 0 ? "" : `; ${named.join("; ")}`;
}
