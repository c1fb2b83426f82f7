/** Chooses the error of a wait that has timed out. */
import { type DeadlockMember, EngineUnavailableError, LockTimeoutError } from "../../runtime/errors.ts";
import type { Obstacle } from "../contract/engine.ts";
import { labelled } from "../contract/client-label.ts";

export interface TimeoutFacts extends Obstacle {
  cycle?: readonly DeadlockMember[] | undefined;
}

interface EndedWait {
  readonly name: string;
  readonly waitMs: number;
  readonly obstacle?: TimeoutFacts | undefined;
}

export function timeoutError(
  { name, waitMs, obstacle = {} }: EndedWait,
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
