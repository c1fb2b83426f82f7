/**
 * What both kinds of requests have in common: one request for a lock, within one session. The caller may give up at any moment
 * and then has its answer at once; the nodes of the request are removed afterwards.
 */
import type { Client, Grant, RequestSpec } from "../../core/contract/engine.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { hasCode, isSessionOver } from "./errors.ts";
import type { LockSession } from "./lock-session.ts";
import { type HeldNode, NodeGrant } from "./grant.ts";

/** The request has to be made again: its session has ended or is full, or its node was deleted. */
export const AGAIN = "again";

/** A lease with less left than this share of it is confirmed before the lock is handed over. */
const FRESH_SHARE = 2 / 3;
const MAX_TRIES = 10;

export abstract class LockRequest {
  protected readonly session: LockSession;
  protected readonly spec: RequestSpec;
  /** The server has told the request to wait. */
  wasQueued: boolean = false;
  #withdrawn = false;
  #reject: ((reason: unknown) => void) | undefined;

  constructor(session: LockSession, spec: RequestSpec) {
    this.session = session;
    this.spec = spec;
  }

  get isInner(): boolean {
    return this.spec.isInner === true;
  }

  /** Waits for the lock. Resolves to the node that holds it, the only one that is left; null: busy, and not to wait. */
  protected abstract run(): Promise<HeldNode | null | typeof AGAIN>;
  /** Ends a wait within `run`: the request was withdrawn. */
  protected abstract wake(): void;
  /** Called when `run` has failed: removes, without waiting for it, all nodes that there may be. */
  protected abstract cleanUp(): void;

  /** `run` calls this after each wait. */
  protected throwIfWithdrawn(): void {
    if (this.#withdrawn) throw new Error("withdrawn");
  }

  /** Called when the request has to wait. `data` is that of the holder's node, if known, for the timeout message. */
  protected noteHolder(data: string | undefined): void {
    this.wasQueued = true;
    const { obstacle } = this.spec;
    if (obstacle === undefined) return;
    obstacle.holder = data === undefined ? undefined : parseClient(data);
    obstacle.reason = undefined;
    obstacle.isOutage = false;
  }

  /** Null: busy, and not to wait. Rejects at once with the signal's reason when it aborts. */
  grant(signal: AbortSignal | undefined): Promise<Grant | null | typeof AGAIN> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => this.withdraw(signal?.reason);
      signal?.addEventListener("abort", onAbort, { once: true });
      this.#reject = reject;
      const settled = (): void => {
        this.#reject = undefined;
        signal?.removeEventListener("abort", onAbort);
      };
      this.#grant().then(
        (grant) => {
          settled();
          if (!this.#withdrawn) resolve(grant);
          else if (grant instanceof NodeGrant) void grant.discard();
        },
        (error: unknown) => {
          settled();
          reject(error);
        },
      );
    });
  }

  /** The caller is told `reason` at once, unless it has its answer already. */
  withdraw(reason: unknown): void {
    if (this.#reject === undefined || this.#withdrawn) return;
    this.#withdrawn = true;
    this.#reject(reason);
    this.wake();
  }

  async #grant(): Promise<Grant | null | typeof AGAIN> {
    try {
      const node = await this.run();
      if (node === null || node === AGAIN) return node;
      if (this.#isFresh() || (await this.#confirm(node))) return new NodeGrant(this.session, node);
      this.cleanUp();
      return AGAIN;
    } catch (error) {
      this.cleanUp();
      if (isSessionOver(error) || hasCode(error, "SESSION_FULL")) return AGAIN;
      throw await this.session.explain(error);
    }
  }

  /** Nobody is given a lock that is over, or nearly so: events can be late, and this process may have been stopped. */
  #isFresh(): boolean {
    if (!this.session.rootState.isCurrent) return false;
    return this.session.remainingMs() >= Math.max(this.spec.graceMs, this.session.leaseMs * FRESH_SHARE);
  }

  /** Asks the server until the lease is fresh. False when the node is gone. */
  async #confirm({ path, czxid }: HeldNode): Promise<boolean> {
    for (let tries = 0; !this.#isFresh(); tries++) {
      if (tries === MAX_TRIES)
        throw new EngineUnavailableError(
          "ZooKeeper responds too slowly to confirm the lease. Increase sessionTimeoutMs.",
        );
      if (!this.session.rootState.isCurrent) await this.session.rootState.refresh();
      if ((await this.session.zk.exists(path))?.czxid !== czxid) return false;
    }
    return true;
  }
}

/** The client's description as text: the same for all requests of a lock manager. */
const clientTexts = new WeakMap<Client, string>();

/** What a node tells about its request. */
export function clientData({ client, value }: RequestSpec): string {
  if (value !== undefined) return JSON.stringify({ ...client, value });
  let text = clientTexts.get(client);
  if (text === undefined) clientTexts.set(client, (text = JSON.stringify(client)));
  return text;
}

/** What a node tells about its request. Another library may have written anything. */
export function parseClient(data: string): Client & { value?: string } {
  try {
    const { clientId, host, pid, value } = JSON.parse(data) as Record<string, unknown>;
    const client = { clientId: String(clientId), host: String(host), pid: Number(pid) };
    return typeof value === "string" ? { ...client, value } : client;
  } catch {
    return { clientId: "", host: "", pid: 0 };
  }
}
