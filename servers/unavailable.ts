/** The error for a missing server, program or operating-system facility. The test runner reports it as a skip, or as a failure when `CI` is set. */

/** The runner matches on the message, because only text survives an uncaught error in a test process. */
export const UNAVAILABLE = /Test prerequisite missing: (?!\$\{)([^\n]+)/;

export class UnavailableError extends Error {
  override readonly name = "UnavailableError";

  /** `advice` says how to get `what`. */
  constructor(what: string, advice: string) {
    super(`Test prerequisite missing: ${what}. ${advice}`);
  }
}
