/** Translates the API server's error responses. */
import type { IncomingMessage } from "node:http";
import { ConfigError, EngineUnavailableError, printable } from "../../runtime/errors.ts";
import { markTemporary, temporaryError } from "../../runtime/temporary-condition.ts";

export interface Status {
  readonly kind?: string;
  readonly message?: string;
  readonly details?: { readonly kind?: string };
}

const ROLE_ADVICE = "Bind the Role in examples/kubernetes-role.yaml, or add the verb and the Lease to your own Role.";

export function statusError(code: number, status: Status | undefined): Error {
  const detail = typeof status?.message === "string" ? printable(status.message).slice(0, 500) : undefined;
  const message = `the Kubernetes API server responded with ${code}: ${detail ?? "not a Kubernetes API response"}`;
  if (code === 401 || message.includes('User "system:anonymous"'))
    return temporaryError("credentials", `${message}. Check the token or client certificate.`);
  // An API server that has just started also denies access, until it has loaded the Roles.
  if (code === 403 && /cannot \w+ resource/.test(message)) {
    return temporaryError("credentials", `${message}. ${ROLE_ADVICE}`);
  }
  // A new ResourceQuota refuses every creation until its controller has counted the objects.
  if (code === 403 && /exceeded quota|status unknown for quota/.test(message)) return temporaryError("quota", message);
  // Concurrent creations compete to update the quota's usage.
  if (code === 409 && status?.details?.kind === "resourcequotas") {
    return markTemporary(new EngineUnavailableError(message), "quota");
  }
  const isPermanent = detail !== undefined && [400, 403, 404, 413, 422].includes(code);
  return isPermanent ? new ConfigError(message) : new EngineUnavailableError(message);
}

/** For a request that the server has kept asking to retry. */
export function refusalError(server: string, response: IncomingMessage, status: Status | undefined): Error {
  const { statusCode: code = 0, headers } = response;
  if (code === 429) return markTemporary(new EngineUnavailableError(`${server} is rate limiting (429)`), "throttled");
  if (code !== 503) return statusError(code, status);
  // A gateway also sends a bare 503 during an outage, which must end a request without `waitMs`.
  return markTemporary(statusError(code, status), headers["retry-after"] === undefined ? "not-ready" : "throttled");
}

/** Whether the server has authenticated the account, but found that it lacks a permission. */
export function isDenied(error: unknown): boolean {
  return error instanceof ConfigError && error.message.endsWith(ROLE_ADVICE);
}
