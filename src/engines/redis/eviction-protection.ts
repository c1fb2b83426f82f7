/**
 * Turns eviction protection on where the server needs it, and refuses a server on which that does not help. The
 * `volatile-*` policies evict only keys with an expiry, so a key has none while it has a live request, and clients clean
 * up instead of the server.
 */
import { parseInfo, type RedisClient, type SendOptions, type ServerInfo } from "../../clients/redis/index.ts";
import { refusalFor } from "../../core/diagnostics/finding.ts";
import { temporaryError } from "../../runtime/temporary-condition.ts";
import { withTimeout } from "../../runtime/timeouts.ts";
import type { RedisStoreOptions } from "./options.ts";
import { BACKGROUND } from "./recovery/marker.ts";
import type { ScriptRunner } from "./script-runner.ts";
import type { Protection } from "./scripts.ts";
import type { ServerCheck } from "./server-check.ts";
import { CLEANUP } from "./eviction/cleanup-index.ts";
import { Cleanup } from "./eviction/cleanup.ts";
import type { ExpireKeys } from "./eviction/index-sweeper.ts";
import { evictsOnlyExpiringKeys, isHidden, isIndexDenied, judgeEviction, needsProtection } from "./eviction/policy.ts";

/** How long connecting and closing wait for an index, whose shard may be unavailable. */
const PATIENCE_MS = 1_000;
/** CONFIG SET ends no connection, so a request reads a policy again that is older than this. */
const MAX_POLICY_AGE_MS = 1_000;

/** What is known about the policy of one master. */
interface Policy {
  info: ServerInfo;
  /** Monotonic. */
  readAtMs: number;
  /** The reading in progress. */
  check?: Promise<void> | undefined;
}

export class EvictionProtection {
  readonly #redis: RedisClient;
  readonly #options: RedisStoreOptions;
  readonly #runner: ScriptRunner;
  /** By address. */
  readonly #policies = new Map<string, Policy>();
  readonly #renewAll: () => void;
  /** Resolves to whether the server denies the index. */
  #starting: Promise<boolean> | undefined;
  #isClosed = false;

  /** `renewAll` renews every request of the client, which applies a change to the locks that it already holds. */
  constructor(redis: RedisClient, options: RedisStoreOptions, runner: ScriptRunner, renewAll: () => void) {
    this.#redis = redis;
    this.#options = options;
    this.#runner = runner;
    this.#renewAll = renewAll;
  }

  /** Starts the protection if one of the masters needs it. Resolves to the refusal of one that can evict locks. */
  open(masters: ServerCheck["masters"]): Promise<string | undefined> {
    const readAtMs = this.#options.clock.monotonicMs();
    for (const { address, info } of masters) this.#policies.set(address, { info, readAtMs });
    return this.#adapt(masters.map(({ info }) => info));
  }

  /** The server may be another one now. Its holders keep their locks in any case, so only the next request is judged. */
  noteConnection(address: string, info: ServerInfo): void {
    for (const each of this.#policies.keys()) if (!this.#redis.masters().includes(each)) this.#policies.delete(each);
    this.#policies.set(address, { info, readAtMs: -Infinity });
    // Not awaited, because its commands may need this connection.
    void this.#adapt([info]);
  }

  /** Rejects if the master of `key` can evict locks now. Undefined if it was recently found not to. */
  check(key: string): Promise<void> | undefined {
    const address = this.#redis.masterOf(key);
    const policy = this.#policies.get(address) ?? this.#addMaster(address);
    // A proxy may close the connection on INFO, and a denial adds an entry to the ACL log.
    if (isHidden(policy.info)) return undefined;
    if (this.#options.clock.monotonicMs() - policy.readAtMs < MAX_POLICY_AGE_MS) return undefined;
    policy.check ??= this.#recheck(address, policy).finally(() => (policy.check = undefined));
    return policy.check;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    const { cleanup } = this.#runner;
    if (cleanup !== undefined) await this.#awaitBriefly(cleanup.finish());
  }

  /** Until its own has been read, a new master of a Cluster is assumed to have the policy of another. */
  #addMaster(address: string): Policy {
    const [other] = this.#policies.values();
    const policy = { info: other?.info ?? new Map(), readAtMs: -Infinity };
    this.#policies.set(address, policy);
    return policy;
  }

  async #recheck(address: string, policy: Policy): Promise<void> {
    const sentAtMs = this.#options.clock.monotonicMs();
    // The request itself reports an outage.
    policy.info = (await this.#readPolicy(address, BACKGROUND)) ?? policy.info;
    const refusal = await this.#adapt([policy.info]);
    // The setting may be changed back, so callers that wait retry.
    if (refusal !== undefined) throw temporaryError("membership", refusal);
    policy.readAtMs = sentAtMs;
  }

  #readPolicy(address: string, options: SendOptions): Promise<ServerInfo | undefined> {
    return this.#redis.command(["info", "memory"], address, options).then(
      (reply) => parseInfo(String(reply)),
      () => undefined,
    );
  }

  /** Starts the protection if it is needed. Resolves to the reason why locks can still be evicted, and never rejects. */
  async #adapt(servers: readonly ServerInfo[]): Promise<string | undefined> {
    const { accepted, evictionProtection } = this.#options;
    const isNeeded = this.#isNeededOn(servers);
    if (isNeeded && this.#runner.protection === "ended") this.#set("on");
    const isDenied = isNeeded && (await (this.#starting ??= this.#start()));
    // Setting the option to false accepts the risk of a volatile policy.
    const judged = servers.filter((info) => evictionProtection !== false || !evictsOnlyExpiringKeys(info));
    return refusalFor(
      judged.map((info) => judgeEviction(info, this.#options, isDenied)),
      accepted,
    );
  }

  async #start(): Promise<boolean> {
    const checking = isIndexDenied(this.#redis, this.#options);
    const isDenied = (await (this.#redis.cluster ? this.#awaitBriefly(checking) : checking)) ?? false;
    // The permissions may be granted later.
    if (isDenied) this.#starting = undefined;
    if (isDenied || this.#isClosed) return isDenied;
    const cleanup = new Cleanup(this.#redis, this.#options, this.#expire, () => void this.#followPolicy());
    this.#runner.cleanup = cleanup;
    this.#set("on");
    // A short-lived client may exit without closing, so this can be its only contribution.
    await this.#awaitBriefly(cleanup.start());
    return false;
  }

  readonly #expire: ExpireKeys = (keys) => {
    const items = keys.map((key) => ({ key, args: [] }));
    return this.#runner.runMany("expire", [], items, CLEANUP);
  };

  /** Ends the protection when no master needs it, so that the server expires the keys again. */
  async #followPolicy(): Promise<void> {
    if (this.#options.evictionProtection !== undefined) return;
    if ([...this.#policies.values()].some(({ info }) => isHidden(info))) return this.#set("on");
    const replies = await Promise.all(this.#redis.masters().map((address) => this.#readPolicy(address, CLEANUP)));
    const servers = replies.filter((info) => info !== undefined);
    if (this.#isClosed) return;
    if (this.#isNeededOn(servers)) this.#set("on");
    else if (servers.length > 0 && servers.length === replies.length) this.#set("ended");
  }

  #isNeededOn(servers: readonly ServerInfo[]): boolean {
    return servers.some((info) => needsProtection(info, this.#options));
  }

  #set(protection: Protection): void {
    if (this.#runner.protection === protection) return;
    this.#runner.protection = protection;
    this.#renewAll();
  }

  /** Resolves to undefined after `PATIENCE_MS`. Keeps the process alive meanwhile. */
  async #awaitBriefly<T>(work: Promise<T>): Promise<T | undefined> {
    const { clock } = this.#options;
    const alive = clock.stayAlive();
    const result = await withTimeout(clock, PATIENCE_MS, work, () => new Error("timeout")).catch(() => undefined);
    alive.cancel();
    return result;
  }
}
