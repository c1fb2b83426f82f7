/** Chooses the error of a wait that has timed out. What an engine writes to an `Obstacle` affects only this choice. */
import { EngineUnavailableError, LockTimeoutError } from "../../../runtime/errors.ts";
import { labelled } from "../codec.ts";
import type { ResolvedRequest } from "../options.ts";

export function timeoutError(
  { name, waitMs, obstacle = {} }: Pick<ResolvedRequest, "name" | "waitMs" | "obstacle">,
  ownClientId: string,
): LockTimeoutError | EngineUnavailableError {
  if (obstacle.isOutage === true) {
    return new EngineUnavailableError(`the store was still unavailable after waiting ${waitMs} ms: ${obstacle.reason}`);
  }
  const holder = obstacle.holder === undefined ? undefined : labelled(obstacle.holder);
  if (obstacle.reason !== undefined) return new LockTimeoutError(name, waitMs, holder, obstacle.reason);
  const reason = holder?.clientId === ownClientId ? `held by this process (${holder.label})` : undefined;
  return new LockTimeoutError(name, waitMs, holder, reason, obstacle.cycle);
}
