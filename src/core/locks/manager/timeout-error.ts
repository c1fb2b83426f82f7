/** Chooses the error of a wait that has timed out. What an engine writes to an `Obstacle` affects only this choice. */
import { EngineUnavailableError, LockTimeoutError, NOT_ANSWERED } from "../../../runtime/errors.ts";
import { labelled } from "../codec.ts";
import type { ResolvedRequest } from "../options.ts";

export interface TimedOut extends Pick<ResolvedRequest, "name" | "waitMs" | "obstacle"> {
  /** Whether this is the wait of a `singleFlight` call, which reports a refusal even during an outage. */
  readonly isShared?: boolean;
}

/** `refusal`: the error of the previous attempt, if the request is being retried. */
export function timeoutError(
  { name, waitMs, obstacle = {}, isShared }: TimedOut,
  ownClientId: string,
  refusal: unknown,
): unknown {
  // Replacing the reason is the only way in which the engine contract reports a response.
  const isRefused = refusal !== undefined && obstacle.reason === NOT_ANSWERED;
  if (isRefused && (isShared || obstacle.isOutage !== true)) return refusal;
  if (obstacle.isOutage === true) {
    return new EngineUnavailableError(`the store was still unavailable after waiting ${waitMs} ms: ${obstacle.reason}`);
  }
  const holder = obstacle.holder === undefined ? undefined : labelled(obstacle.holder);
  if (obstacle.reason !== undefined) return new LockTimeoutError(name, waitMs, holder, obstacle.reason);
  const reason = holder?.clientId === ownClientId ? `held by this process (${holder.label})` : undefined;
  return new LockTimeoutError(name, waitMs, holder, reason, obstacle.cycle);
}
