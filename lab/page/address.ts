/**
 * The page's URL encodes the scenario, its settings, the current time and the language, so that a view can be shared.
 */
import { defaultSettings, type Scenario, SCENARIOS, type Settings } from "../play.ts";
import { LANGUAGES } from "./texts/index.ts";

export interface View {
  readonly scenario: Scenario;
  readonly settings: Settings;
  readonly seed: number;
  readonly language: string;
  /** If undefined, the whole run is shown. */
  readonly atMs: number | undefined;
}

export const MAX_SEED = 99_999;

export function readAddress(): View {
  const given = new URLSearchParams(location.hash.slice(1));
  const named = (name: string | null): Scenario | undefined => SCENARIOS.find(({ id }) => id === name);
  const scenario = named(given.get("problem")) ?? named("redis-pause");
  if (scenario === undefined) throw new Error("the laboratory has no problem");
  const settings = { ...defaultSettings(scenario) };
  for (const [name, { least, most }] of Object.entries(scenario.settings))
    settings[name] = within(given.get(name), least, most) ?? settings[name] ?? least;
  const own = navigator.language.startsWith("zh") ? "zh" : "en";
  const language = given.get("language") ?? own;
  return {
    scenario,
    settings,
    seed: seedIn(given.get("seed")) ?? 1,
    language: Object.hasOwn(LANGUAGES, language) ? language : own,
    atMs: within(given.get("at"), 0, Infinity),
  };
}

/** Undefined if the URL has no such parameter. */
export function seedIn(text: string | null): number | undefined {
  return within(text, 1, MAX_SEED);
}

function within(text: string | null, least: number, most: number): number | undefined {
  const value = text === null || text === "" ? NaN : Number(text);
  return Number.isNaN(value) ? undefined : Math.min(most, Math.max(least, Math.round(value)));
}

export function writeAddress({ scenario, settings, seed, language, atMs }: View): void {
  const named = Object.entries({ problem: scenario.id, ...settings, seed, language });
  const all = atMs === undefined ? named : [...named, ["at", Math.round(atMs)] as const];
  history.replaceState(null, "", `#${new URLSearchParams(all.map(([name, value]) => [name, String(value)]))}`);
}
