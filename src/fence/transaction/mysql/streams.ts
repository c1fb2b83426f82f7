/**
 * A MySQL server regards a session as idle once a result is in the socket's buffers. The client may stream that result
 * for much longer, and a heartbeat waits behind it. This module lets the fence send statements around each stream.
 */
import type { StreamHooks } from "../../sql/held-session.ts";
import type { HookSlot, MysqlConnection } from "./connection.ts";

/**
 * The hooks of each wrapped connection. The wrappers stay, because a library can pass the connection to the next
 * transaction before the callback of this one has ended.
 */
const slots = new WeakMap<object, HookSlot>();

/** Returns a function that removes the hooks, or undefined for an unknown library. */
export function hookStreams(connection: MysqlConnection | undefined, hooks: StreamHooks): (() => void) | undefined {
  if (connection?.wrapStreams === undefined) return undefined;
  const slot = slots.get(connection.target) ?? { hooks };
  if (!slots.has(connection.target)) connection.wrapStreams(slot);
  slots.set(connection.target, slot);
  slot.hooks = hooks;
  return () => {
    if (slot.hooks === hooks) slot.hooks = undefined;
  };
}
