/** What a library provides for a connection to MySQL or MariaDB. */
import type { StreamHooks } from "../../sql/held-session.ts";
import type { Lane } from "./lane.ts";

export interface MysqlConnection {
  /** The library's object. It outlives the transaction, and is wrapped only once. */
  readonly target: object;
  /** Routes the connection's statements into a new lane. */
  createLane(): Lane;
  /** Wraps the methods that return streams. Undefined if the library's streams pass without hooks. */
  readonly wrapStreams?: (slot: HookSlot) => void;
}

/** The hooks of the transaction that currently uses a connection. */
export interface HookSlot {
  hooks: StreamHooks | undefined;
}
