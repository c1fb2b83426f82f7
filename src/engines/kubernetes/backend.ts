/** Records as Lease objects. */
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { Sweeper } from "../../core/lease/sweeper.ts";
import type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "../../core/record/backend.ts";
import { sleep } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { temporaryConditionOf } from "../../runtime/temporary-condition.ts";
import { warnOnce } from "../../runtime/warning.ts";
import { Api, type Reply } from "./api.ts";
import { isDenied } from "./errors.ts";
import type { Settings } from "./options.ts";
import { isAllowed, namedLeases } from "./permissions.ts";
import * as schema from "./schema.ts";
import { Wakeups } from "./wakeups.ts";

const MAX_KEYS_IN_USE = 10_000;
const QUOTA_PAUSE_MS = 300;

export class KubernetesBackend implements RecordBackend {
  readonly traits: RecordBackend["traits"];
  /** All annotations of an object share 256 KiB. */
  readonly maxBytes: number = 248 * 1024;
  readonly clockStepMs = 1_000;
  readonly skewMs: number;
  readonly diagnose: RecordBackend["diagnose"] = async () =>
    (await import("./doctor/index.ts")).diagnose(this.#settings);
  readonly accepted: RecordBackend["accepted"];
  readonly #settings: Settings;
  readonly #api: Api;
  /**
   * For lists and watches. A server that is filling its watch cache rejects them with 429, which must not delay
   * renewals.
   */
  readonly #listApi: Api;
  readonly #sweeper: Sweeper;
  readonly #allWrites: Wakeups;
  /** Undefined until `open` supplies the id of the connection. */
  #wakingWrites: Wakeups | undefined;
  /** The records that had holders or waiters when this connection last wrote them, with the latest last. */
  readonly #keysInUse = new Set<string>();
  /** The account's Role lists the Leases that it may use, so requests that concern any others would be futile. */
  #isLimitedByName = false;
  /** The kinds of call that the server has allowed, by Lease if the Role names them. */
  readonly #allowed = new Set<string>(["read"]);
  #firstSweep: Promise<void> | undefined;
  #serverMs = 0;

  constructor(settings: Settings) {
    const traits = { engine: "kubernetes", survivesRestart: true, survivesFailover: true };
    this.traits = withTriggerPoll(traits, settings.triggerPollMs);
    this.accepted = settings.accepted;
    this.#settings = settings;
    this.#api = new Api(settings);
    this.#listApi = new Api(settings);
    this.#allWrites = new Wakeups(this.#listApi, settings, schema.STATE_LABEL);
    this.#sweeper = new Sweeper(settings.clock, Infinity, (after) => this.#sweepPage(after));
    this.skewMs = settings.maxClockSkewMs;
  }

  async open(connectionId: string, abandoned?: AbortSignal): Promise<void> {
    const disconnect = (): void => {
      this.#api.closeIdleSockets();
      this.#listApi.closeIdleSockets();
    };
    abandoned?.addEventListener("abort", disconnect);
    this.#wakingWrites ??= new Wakeups(this.#listApi, this.#settings, schema.wakeSelector(connectionId));
    try {
      await this.#api.within(
        (signal) => this.#api.call("GET", this.#pathOf("unused"), undefined, { signal }),
        this.#settings.connectTimeoutMs,
      );
    } catch (error) {
      if (!isDenied(error) || !(await this.#limitToNamedLeases())) throw error;
      this.#allWrites.watchByName(Infinity);
      this.#wakingWrites.watchByName(Infinity);
    } finally {
      // A request that outlasted the attempt was still using its socket at that time.
      if (abandoned?.aborted) disconnect();
    }
  }

  /** A GET without a resourceVersion is a quorum read in etcd. */
  async read(key: string, signal: AbortSignal): Promise<StoredRecord> {
    const { object, nowMs } = await this.#call(key, "GET", this.#pathOf(key), undefined, signal);
    this.#serverMs = nowMs;
    return { ...(object === undefined ? { version: null, body: null } : schema.recordOf(object)), nowMs };
  }

  async swap(key: string, expected: string | null, change: RecordChange, signal: AbortSignal): Promise<SwapResult> {
    // Unlike PUT, a merge patch keeps the fields of other software and never recreates a deleted Lease.
    const [method, path] =
      expected === null ? ["POST", this.#api.leases] : ["PATCH", `${this.#pathOf(key)}?includeObject=None`];
    const lease = schema.leaseOf(key, expected, change, this.#settings.labels);
    const written = this.#allWrites.expectEcho(schema.leaseName(key));
    let reply: Reply<schema.Lease>;
    try {
      reply = await this.#call(key, method, path, lease, signal);
    } catch (error) {
      if (temporaryConditionOf(error) !== "quota") throw error;
      // If old Leases have used up the quota, no creation succeeds until they are deleted.
      this.#sweepIfDue(true);
      // The server checks the quota first, so it also refuses a Lease that a rival has just created with the last of
      // the quota. The pause lets that creation finish, and slows down the caller's retries.
      await sleep(this.#settings.clock, Math.min(QUOTA_PAUSE_MS, this.#settings.commandTimeoutMs / 10), signal);
      const current = await this.read(key, signal);
      if (current.version === expected) throw error;
      return { ok: false, current, nowMs: current.nowMs };
    }
    const { object, nowMs } = reply;
    if (object === undefined) return { ok: false, nowMs };
    written?.();
    this.#noteUse(key, change);
    this.#serverMs = nowMs;
    this.#sweepIfDue(expected === null);
    return { ok: true, version: schema.versionAfter(expected, object), nowMs };
  }

  async *list(prefix: string): AsyncIterable<string> {
    for (let after: string | null = ""; after !== null;) {
      const { leases, next } = await this.#page(`${schema.STATE_LABEL}=used`, after);
      yield* leases.flatMap((lease) => schema.keyOf(lease) ?? []).filter((key) => key.startsWith(prefix));
      after = next;
    }
  }

  readonly watch: RecordBackend["watch"] = (key, changed) => {
    return this.#allWrites.subscribe(schema.leaseName(key), (event) => {
      // A deletion carries the previous state, and may only mean that a restore has removed the label.
      changed(event === undefined || event.type === "DELETED" ? undefined : schema.recordOf(event.object));
    });
  };

  readonly watchWakeups: RecordBackend["watchWakeups"] = (key, changed) => {
    if (this.#wakingWrites === undefined) throw new Error("the backend is not open");
    return this.#wakingWrites.subscribe(schema.leaseName(key), (event) => {
      // The write after a wake-up removes the label, which this watch reports as a deletion.
      if (event?.type !== "DELETED") changed(event && schema.recordOf(event.object));
    });
  };

  async close(): Promise<void> {
    this.#allWrites.close();
    this.#wakingWrites?.close();
    this.#sweeper.stop();
    await this.#firstSweep;
    this.#api.close();
    this.#listApi.close();
  }

  /** Called after a denial. Resolves to whether a Role with `resourceNames` explains it. */
  async #limitToNamedLeases(): Promise<boolean> {
    const { namespace } = this.#settings;
    try {
      const hasNames = (await namedLeases(this.#listApi, namespace)).length > 0;
      // Another Role may cover every Lease, and the denial may come from an API server that had not loaded it yet.
      this.#isLimitedByName = hasNames && !(await isAllowed(this.#listApi, namespace, "patch"));
    } catch (error) {
      // The first denial is the more useful one to report.
      if (!isDenied(error)) throw error;
    }
    return this.#isLimitedByName;
  }

  async #call(
    key: string,
    method: string,
    path: string,
    body: object | undefined,
    signal: AbortSignal,
  ): Promise<Reply<schema.Lease>> {
    // The engine works without its auxiliary records, but a renewal can be queued behind a read of one.
    const isAuxiliary = !key.startsWith("lock/");
    if (this.#isLimitedByName && isAuxiliary) throw new ConfigError("the Role covers only named Leases");
    const permission = `${method === "GET" ? "read" : "write"}${this.#isLimitedByName ? ` ${key}` : ""}`;
    const isUrgent = isAuxiliary || this.#keysInUse.has(key);
    try {
      const reply = await this.#api.call<schema.Lease>(method, path, body, { signal, isUrgent });
      this.#allowed.add(permission);
      return reply;
    } catch (error) {
      // A permission that this client has never had is missing from the Role, so a retry would be futile.
      if (isDenied(error) && !this.#allowed.has(permission)) throw new ConfigError((error as Error).message);
      throw error;
    }
  }

  /** Calls on one record run in order, so a pause in any of them would also delay a renewal. */
  #noteUse(key: string, { isFree }: RecordChange): void {
    this.#keysInUse.delete(key);
    if (!isFree) this.#keysInUse.add(key);
    const [oldest = ""] = this.#keysInUse;
    if (this.#keysInUse.size > MAX_KEYS_IN_USE) this.#keysInUse.delete(oldest);
  }

  #pathOf(key: string): string {
    return `${this.#api.leases}/${schema.leaseName(key)}`;
  }

  async #page(labelSelector: string, after: string): Promise<{ leases: schema.Lease[]; next: string | null }> {
    const query = new URLSearchParams({ labelSelector, limit: "100", continue: after }).toString();
    const { object } = await this.#listApi.call<schema.LeaseList>("GET", `${this.#api.leases}?${query}`);
    return { leases: object?.items ?? [], next: object?.metadata.continue || null };
  }

  #sweepIfDue(isCreation: boolean): void {
    if (this.#isLimitedByName) return;
    if (isCreation) this.#firstSweep ??= this.#startSweeping();
    this.#sweeper.touch();
  }

  /** Kubernetes has no expiry, so a client that creates Leases also deletes old ones, even if it is about to exit. */
  #startSweeping(): Promise<void> {
    const alive = this.#settings.clock.stayAlive();
    const report = async (error: unknown): Promise<void> => {
      if (!(error instanceof ConfigError)) return;
      if (isDenied(error) && (await this.#limitToNamedLeases())) return;
      warnOnce("HOLDFAST_LEASE_CLEANUP", `cannot delete old Leases: ${error.message}`);
    };
    void this.#sweeper.start(() => this.#sweepPage("").catch(report));
    return this.#sweeper.finishStart().then(() => alive.cancel());
  }

  async #sweepPage(after: string): Promise<string | null> {
    const selector = `${schema.MANAGER_LABEL}=holdfast,${schema.EXPIRES_LABEL}<${this.#serverMs / 1_000}`;
    const { leases, next } = await this.#page(selector, after);
    for (const lease of leases) {
      if (schema.keyOf(lease) === undefined || schema.recordOf(lease).foreign?.id) continue;
      const { name, uid, resourceVersion } = lease.metadata;
      await this.#api.call("DELETE", `${this.#api.leases}/${name}`, { preconditions: { uid, resourceVersion } });
    }
    return next;
  }
}
