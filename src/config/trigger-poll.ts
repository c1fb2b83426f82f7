/** `triggerPollMs`, a setting of the lock manager that the URL of every engine can carry. */
import { numberOption, type Option } from "./option-table.ts";

const MIN_MS = 10;
/** Half the time for which a trigger waits. */
const MAX_MS = 43_200_000;
const range = numberOption(MIN_MS, MAX_MS);

export const triggerPollOption: Option<number> = {
  ...range,
  expected: `0, or ${range.expected} milliseconds`,
  accepts: (value): value is number => value === 0 || range.accepts(value),
};

/** Adds the setting to the traits of an engine, if there is one. */
export function withTriggerPoll<Traits extends object>(traits: Traits, triggerPollMs: number | undefined): Traits {
  return triggerPollMs === undefined ? traits : { ...traits, triggerPollMs };
}
