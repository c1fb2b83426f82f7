/** What the methods of the client take. */
import type { Acl } from "./acl.ts";
import type { CreateMode } from "./protocol.ts";
import type { Watcher } from "./watches.ts";

export interface RequestOptions {
  /**
   * Ends the wait with the signal's reason. A request that was not sent yet is withdrawn; one that was sent may still be
   * applied.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Another request follows in this turn of the event loop: both go out in one write. Default false: where nothing is
   * under way the request is sent at once.
   */
  readonly more?: boolean | undefined;
}

export interface ReadOptions extends RequestOptions {
  /** Called once, at the next change of what was read. The same function on the same path is called once only. */
  readonly watch?: Watcher | undefined;
}

export interface VersionOptions extends RequestOptions {
  /** The change is made only if the node has this version. Default −1: any. */
  readonly version?: number | undefined;
}

export interface CreateOptions extends RequestOptions {
  /** Default "persistent". */
  readonly mode?: CreateMode | undefined;
  /** Default: everybody may do everything, or only the creator if this client has authenticated. */
  readonly acl?: Acl | undefined;
  /** For "ttl" and "ttl-sequential", which need it: 1 … 1,099,511,627,775 ms. */
  readonly ttlMs?: number | undefined;
}

/** A part of a transaction; the fields mean what the options of the same name mean. */
export type TransactionRequest =
  | {
      readonly kind: "create";
      readonly path: string;
      readonly data?: Data | undefined;
      readonly mode?: CreateMode | undefined;
      readonly acl?: Acl | undefined;
      readonly ttlMs?: number | undefined;
    }
  | { readonly kind: "delete" | "check"; readonly path: string; readonly version?: number | undefined }
  | { readonly kind: "setData"; readonly path: string; readonly data: Data; readonly version?: number | undefined };

/** A string goes as UTF-8. */
export type Data = Uint8Array | string;
