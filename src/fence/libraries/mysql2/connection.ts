/** The connection of mysql2, which ORMs use too. */
import type { EventEmitter } from "node:events";
import type { Method } from "../../transaction/scope/intercept.ts";

/** The callback API of mysql2, on which all its users build. */
export interface Mysql2Connection extends EventEmitter, Record<"query" | "execute" | "addCommand", Method> {
  readonly config: object;
  readonly stream: { readonly writable: boolean };
  readonly _closing: boolean;
}

export function isMysql2(connection: unknown): connection is Mysql2Connection {
  return "addCommand" in Object(connection);
}

/** Whether mysql2 reports a closed connection. */
export function isDisconnection(error: unknown): boolean {
  return (Object(error) as { fatal?: unknown }).fatal === true;
}
