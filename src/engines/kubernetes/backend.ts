/** Records as Lease objects. */
import { Sweeper } from "../../core/lease/sweeper.ts";
import type { RecordBackend, RecordChange, StoredRecord, SwapResult } from "../../core/record/backend.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { warnOnce } from "../../runtime/warning.ts";
import { Api } from "./api.ts";
import type { Settings } from "./options.ts";
import * as schema from "./schema.ts";
import { Wakeups } from "./wakeups.ts";

export class KubernetesBackend implements RecordBackend {
  readonly traits = { engine: "kubernetes", survivesRestart: true, survivesFailover: true } as const;
  /** All annotations of an object share 256 KiB. */
  readonly maxBytes: number = 248 * 1024;
  readonly clockStepMs = 1_000;
  readonly skewMs: number;
  readonly diagnose: RecordBackend["diagnose"] = async () => (await import("./doctor.ts")).diagnose(this.#settings);
  readonly #settings: Settings;
  readonly #api: Api;
  /** For lists and watches. A server that is filling its watch cache rejects them with 429, which must not delay renewals. */
  readonly #listApi: Api;
  readonly #sweeper: Sweeper;
  readonly #allWrites: Wakeups;
  /** Undefined until `open` supplies the id of the connection. */
  #wakingWrites: Wakeups | undefined;
  #firstSweep: Promise<void> | undefined;
  #serverMs = 0;

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#api = new Api(settings);
    this.#listApi = new Api(settings);
    this.#allWrites = new Wakeups(this.#listApi, settings, schema.STATE_LABEL);
    this.#sweeper = new Sweeper(settings.clock, Infinity, (after) => this.#sweepPage(after));
    this.skewMs = settings.maxClockSkewMs;
  }

  async open(connectionId: string): Promise<void> {
    this.#wakingWrites ??= new Wakeups(this.#listApi, this.#settings, schema.wakeSelector(connectionId));
    await this.#api.within((signal) => this.read("unused", signal), this.#settings.connectTimeoutMs);
  }

  /** A GET without a resourceVersion is a quorum read in etcd. */
  async read(key: string, signal: AbortSignal): Promise<StoredRecord> {
    const { object, nowMs } = await this.#api.call<schema.Lease>("GET", this.#pathOf(key), undefined, signal);
    this.#serverMs = nowMs;
    return { ...(object === undefined ? { version: null, body: null } : schema.recordOf(object)), nowMs };
  }

  async swap(key: string, expected: string | null, change: RecordChange, signal: AbortSignal): Promise<SwapResult> {
    // Unlike PUT, a merge patch keeps the fields of other software and never recreates a deleted Lease.
    const [method, path] =
      expected === null ? ["POST", this.#api.leases] : ["PATCH", `${this.#pathOf(key)}?includeObject=None`];
    const lease = schema.leaseOf(key, expected, change);
    const written = this.#allWrites.expectEcho(schema.leaseName(key));
    const { object, nowMs } = await this.#api.call<schema.Lease>(method, path, lease, signal).catch((error: Error) => {
      // If old Leases have used up the quota, no creation succeeds until they are deleted.
      if (error.message.includes("exceeded quota")) this.#sweepIfDue(true);
      throw error;
    });
    if (object === undefined) return { ok: false, nowMs };
    written?.();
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

  #pathOf(key: string): string {
    return `${this.#api.leases}/${schema.leaseName(key)}`;
  }

  async #page(labelSelector: string, after: string): Promise<{ leases: schema.Lease[]; next: string | null }> {
    const query = new URLSearchParams({ labelSelector, limit: "100", continue: after }).toString();
    const { object } = await this.#listApi.call<schema.LeaseList>("GET", `${this.#api.leases}?${query}`);
    return { leases: object?.items ?? [], next: object?.metadata.continue || null };
  }

  #sweepIfDue(isCreation: boolean): void {
    if (isCreation) this.#firstSweep ??= this.#startSweeping();
    this.#sweeper.touch();
  }

  /** Kubernetes has no expiry, so a client that creates Leases also deletes old ones, even if it is about to exit. */
  #startSweeping(): Promise<void> {
    const alive = this.#settings.clock.stayAlive();
    const report = (error: unknown): unknown =>
      error instanceof ConfigError && warnOnce("HOLDFAST_LEASE_CLEANUP", `cannot delete old Leases: ${error.message}`);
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
