/** How the run that claimed a period has ended. */
import type { JobHistory } from "./job-history.ts";
import type { JobRecords, RunOutcome } from "./job-records.ts";

/** "unknown" while the run is in progress, and if it has recorded no end. */
export async function outcomeOfClaim(
  records: JobRecords,
  id: string,
  history: JobHistory | undefined,
): Promise<RunOutcome | "unknown"> {
  const recorded = [history?.run, history?.latest].find((each) => each?.id === id);
  if (recorded?.outcome === "succeeded" || recorded?.claimsOnSuccess) return "succeeded";
  // The period's own marker outlasts the history, but gets only one attempt to be written.
  const outcome = await records.readOutcome(id);
  return outcome === "unknown" ? (recorded?.outcome ?? outcome) : outcome;
}
