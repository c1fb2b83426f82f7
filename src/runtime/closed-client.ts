/** The failure of a call that needs a client which the application has closed. */
import { EngineUnavailableError } from "./errors.ts";
import { warnOnce } from "./warning.ts";

/** It counts as an outage, because the application may reconnect its client. */
export class ClientClosedError extends EngineUnavailableError {
  /** `client` names its type, as in "ioredis client". */
  constructor(client: string) {
    super(
      `the application's ${client} is closed. Close it only after locks.close() has resolved and its callbacks have ended.`,
    );
  }
}

/** `consequence` is what the application loses unless it reconnects the client. */
export function warnOfClosedClient(error: ClientClosedError, consequence: string): void {
  warnOnce("HOLDFAST_CLIENT_CLOSED", `${consequence}, because ${error.message}`);
}
