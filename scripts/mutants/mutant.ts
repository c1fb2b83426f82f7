/** A mutant is one small change to one source file. */
import { hash } from "node:crypto";

/** Replaces the characters from `start` up to `end`. */
export interface Edit {
  readonly start: number;
  readonly end: number;
  readonly replacement: string;
}

export interface Mutant extends Edit {
  readonly area: string;
  readonly file: string;
  readonly line: number;
  readonly original: string;
}

const MAX_EXCERPT_LENGTH = 90;

/** The edits must not overlap. */
export function applyEdits(source: string, edits: readonly Edit[]): string {
  return edits
    .toSorted((a, b) => b.start - a.start)
    .reduce((text, { start, end, replacement }) => text.slice(0, start) + replacement + text.slice(end), source);
}

/** Divides mutants into groups whose members can be applied together. */
export function compatibleGroups(mutants: readonly Mutant[]): Mutant[][] {
  const overlap = (a: Mutant, b: Mutant): boolean => a.file === b.file && a.start < b.end && b.start < a.end;
  const groups: Mutant[][] = [];
  for (const mutant of mutants) {
    const group = groups.find((members) => !members.some((member) => overlap(member, mutant)));
    if (group === undefined) groups.push([mutant]);
    else group.push(mutant);
  }
  return groups;
}

/** A uniform sample without replacement. */
export function drawSample(population: readonly Mutant[], seed: number, count: number): Mutant[] {
  return population
    .map((mutant) => ({ mutant, rank: hash("sha256", JSON.stringify([seed, mutant])) }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1))
    .slice(0, count)
    .map(({ mutant }) => mutant);
}

export function describeMutant({ file, line, original, replacement }: Mutant): string {
  const excerpt = (code: string): string => code.replaceAll(/\s+/g, " ").slice(0, MAX_EXCERPT_LENGTH);
  return `${file}:${line} \`${excerpt(original)}\` to \`${excerpt(replacement)}\``;
}
