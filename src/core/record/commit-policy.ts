/** Decides whether the results of a draft may be trusted. The committer supplies the facts and does the I/O. */

/** What is known after a batch of operations has been applied to a copy of the cached record. */
export interface CommitAttempt {
  /** The cached record was read after every operation of the batch began. */
  readonly isCurrent: boolean;
  /** The draft differs from the cached record. */
  readonly isChanged: boolean;
  /** It differed even before the operations, usually because a lease in it has expired. */
  readonly hasExpired: boolean;
  /** An earlier swap got no reply, and the record still has the version that it expects. */
  readonly hasSwapInDoubt: boolean;
  /** Other clients may be pausing until this connection writes. */
  readonly hasClaimedTurn: boolean;
  /** Another client has a more urgent write. */
  readonly mustGiveWay: boolean;
}

/**
 * - `read`: read the record, and apply the operations again.
 * - `write`: swap the draft in. The results stand if that succeeds, because the cached record was then the current one.
 * - `pause`: apply the operations again later.
 * - `answer`: the results stand without a write.
 */
export type Step = "read" | "write" | "pause" | "answer";

export function nextStep(attempt: CommitAttempt): Step {
  // A swap in doubt could arrive after these results and contradict them, for example by adding a steal that has just
  // been reported as withdrawn. Only a new version rules that out.
  const mustWrite = attempt.isChanged || attempt.hasSwapInDoubt || attempt.hasClaimedTurn;
  // No swap verifies a result such as "busy", and the holder may have released the lock since the record was cached.
  if (!mustWrite) return attempt.isCurrent ? "answer" : "read";
  // A lease that looks expired in the cache has usually been renewed, so the swap would only conflict.
  if (attempt.hasExpired && !attempt.isCurrent) return "read";
  return attempt.mustGiveWay ? "pause" : "write";
}
