/** What the store needs from the recovery of a server or of a Cluster. See internals/design/recovery.md. */
import type { NewConnection } from "../../../clients/redis/index.ts";
import type { RecoveryGate } from "../../../core/contract/recovery-gate.ts";

export interface Recovery {
  /** Makes the first check. */
  open(): Promise<void>;
  /** Called for each new connection, which may lead to another server. */
  checkConnection(connection: NewConnection): Promise<void>;
  gateOf(name: string): RecoveryGate;
  /** See `LeaseStore.sinceLossMs`. */
  sinceLossMs(): number;
  /** See `LeaseStore.guardedMs`. */
  guardedMs(name: string): number | undefined;
  /** The further arguments with which request.lua notices a flush of the server that has `key`. */
  sealOf(key: string): readonly string[];
  /** Called when request.lua has refused a request with `seal` because of the marker. Resolves when it may be sent again. */
  reopened(name: string, seal: readonly string[]): Promise<void>;
  close(): Promise<void>;
}
