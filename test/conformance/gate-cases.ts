/** Which conformance cases the gate runs on a real store. They are chosen by risk, and a full run has them all. */
import { disturbs } from "../../engine-kit/case.ts";
import { CASES } from "../../engine-kit/cases/index.ts";
import { IS_FULL_RUN, reportOmitted, sample } from "../support/extent.ts";

/** Mutual exclusion, tokens, ownership, renewal, and killed and paused holders. Every engine runs these. */
const ESSENTIAL = [
  /^S[1-5]\/(?!backend-(expiry|\w+-of-processes))/,
  /^(L1\/killed-(holder|leader-with-a-minimum-hold)|L2\/prompt|L3\/(abort|short-wait|own-withdrawal)|L4\/lost-reply-to-a-request|L5\/contention)$/,
  /^(ttlMs\/renewed|minHoldMs\/released-early|loss\/(evicted|ending-(evicted|closed)-slow)|handOver\/once|oncePer\/record)$/,
];

/** These reject their arguments before they reach a store, so the memory engine suffices. */
const STORE_INDEPENDENT = [
  /\/(checked|wrong)$/,
  /^request\/(no-callback|flags|combinations|checks-first)$/,
  /^names\/hyphen$/,
];

/** A failure here is a delay or a wrong report, or lies in code that the memory engine runs too. */
const LOW_RISK = [
  /^(process|waitMs|signal|maxHoldMs|graceMs|query|label|connect|mutex|acquireAll)\//,
  /^request\/(?!fifo|no-barging|names-apart|settles-after-release)/,
  /^L1\/(killed-reader|many-crashes|killed-waiter-with-a-long-lease|new-connection-after-lease)$/,
  /^L1\/disconnected-(readers|weights|candidate|last-waiter)$/,
  /^(L2\/no-polling|L5\/distant-client)$/,
];

/** Many requests or processes make these too slow for a sample. */
const HEAVY = [
  /^(L1\/many-crashes|L3\/aborts-that-cross-grants|names\/apart|oncePer\/race|request\/deadlock-long-queue)$/,
  /^query\/backend-pages$/,
];

const ROTATING_CASES = 5;

const idsOf = (patterns: readonly RegExp[]): string[] =>
  CASES.map(({ id }) => id).filter((id) => patterns.some((pattern) => pattern.test(id)));

/** Returns the cases to leave out: `optional`, apart from this commit's sample of those that are not `slow`. */
function omit(optional: readonly string[], slow: readonly string[], rotating = ROTATING_CASES): string[] {
  if (IS_FULL_RUN) return [];
  const never = [...idsOf(STORE_INDEPENDENT), ...optional.filter((id) => slow.includes(id))];
  reportOmitted(never);
  // Sorted by the name without its area, so that each sample spans several areas.
  const rows = optional
    .filter((id) => !never.includes(id))
    .sort((a, b) => a.split("/")[1].localeCompare(b.split("/")[1], "en"));
  const chosen = sample(rows, rotating);
  return [...never, ...rows.filter((id) => !chosen.includes(id))];
}

export function omitStoreIndependent(): string[] {
  return omit([], []);
}

/** For an engine with its own implementation of the queue. */
export function omitLowRisk(): string[] {
  return omit(idsOf(LOW_RISK), idsOf(HEAVY));
}

/** For a backend of the record engine, whose queue record.test.ts covers. */
export function omitInessential({ rotating = ROTATING_CASES } = {}): string[] {
  const essential = idsOf(ESSENTIAL);
  const optional = CASES.map(({ id }) => id).filter((id) => !essential.includes(id));
  // Many of these restart the server or wait for its timeouts.
  const serial = CASES.filter(({ needs }) => disturbs(needs)).map(({ id }) => id);
  return omit(optional, [...idsOf(HEAVY), ...serial], rotating);
}
