/** Ranks the configurations of peers. The best of many noisy results overstates its library, so these rounds are not published. */
import type { Round } from "./contention-round.ts";
import { mean } from "./harness.ts";
import type { Library, Settings } from "./libraries/library.ts";

interface Candidate {
  readonly results: readonly Pick<Round, "rate" | "waits">[];
}

const POLL_INTERVALS_MS = [1, 5, 20];

/** The polling intervals that are tried in addition to the library's default, shortest first. */
export function pollingOf({ polls }: Library): Settings[] {
  return polls ? POLL_INTERVALS_MS.map((pollMs) => ({ pollMs })) : [];
}

/** The highest throughput first. */
export function byThroughput<T extends Candidate>(candidates: readonly T[]): T[] {
  const rateOf = ({ results }: T): number => mean(results.map(({ rate }) => rate));
  return candidates.toSorted((left, right) => rateOf(right) - rateOf(left));
}

/**
 * Returns the `count` candidates with the highest throughput, and the `count` with the shortest waits. The latter are chosen by
 * the mean square, because a percentile misses waiters that starve while one holder reacquires the lock.
 */
export function leadersOf<T extends Candidate>(candidates: readonly T[], count: number): T[] {
  const costOf = ({ results }: T): number => mean(results.flatMap(({ waits }) => waits.map((ms) => ms ** 2)));
  const byWait = candidates.toSorted((left, right) => costOf(left) - costOf(right));
  return [...new Set([...byThroughput(candidates).slice(0, count), ...byWait.slice(0, count)])];
}
