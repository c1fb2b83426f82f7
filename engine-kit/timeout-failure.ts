/** Marks the failures that only say that something was late, so that a runner can tell them from wrong results. */
import { AssertionError } from "node:assert";

/** Unlike a class, this property survives the transfer of an error from a test process to its runner. */
const OPERATOR = "timeout";

export function failAsTimeout(message: string): never {
  throw new AssertionError({ message, operator: OPERATOR, stackStartFn: failAsTimeout });
}

export function isTimeoutFailure(error: unknown): boolean {
  return (error as Partial<AssertionError> | null | undefined)?.operator === OPERATOR;
}
