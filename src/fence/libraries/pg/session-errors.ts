/** pg reports a terminated session as an `error` event, which is an uncaught exception without a listener. */
import type { EventEmitter } from "node:events";
import { isPgClient, isPgPool } from "./objects.ts";

/** The next statement of the session fails too, and that reaches the caller. */
function ignore(): void {}

/**
 * Adds a listener to a pg client, or to a pg pool and each client that it hands out. Does nothing for other objects.
 */
export function ignoreSessionErrors(target: unknown): void {
  const emitter = Object(target) as EventEmitter;
  const isPool = isPgPool(emitter);
  if (!(isPool || isPgClient(emitter)) || typeof emitter.listeners !== "function") return;
  if (emitter.listeners("error").includes(ignore)) return;
  emitter.on("error", ignore);
  if (isPool) emitter.on("acquire", ignoreSessionErrors);
}
