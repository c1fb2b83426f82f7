/** One watch request on Leases, which is repeated until it is closed. */
import { createInterface } from "node:readline";
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import type { Api } from "./api.ts";
import { isDenied } from "./errors.ts";
import type { Settings } from "./options.ts";
import { type Lease, type LeaseList, UNUSED_NAME } from "./schema.ts";

export interface Selector {
  readonly labelSelector: string;
  /** Limits the watch to one Lease, as a Role with `resourceNames` requires. */
  readonly name?: string;
}

export interface WatchEvent {
  /** A Lease that stops matching the selector also counts as deleted. */
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "ERROR";
  readonly object: Lease;
}

interface WatchListener {
  /** Earlier events may have been missed. */
  started(): void;
  received(event: WatchEvent): void;
  denied(): void;
}

const WATCH_SECONDS = 300;
const ECHO_TIMEOUT_MS = 2_000;

export class Watch {
  readonly #api: Api;
  readonly #settings: Settings;
  readonly #selector: Selector;
  readonly #listener: WatchListener;
  #stream: { events: number; end(): void } | undefined;
  #isClosed = false;

  constructor(api: Api, settings: Settings, selector: Selector, listener: WatchListener) {
    this.#api = api;
    this.#settings = settings;
    this.#selector = selector;
    this.#listener = listener;
    void this.#run();
  }

  get isStarted(): boolean {
    return this.#stream !== undefined;
  }

  /**
   * A live watch reports this client's own writes, so silence after one reveals a dead connection without extra
   * requests. Call this before a write that matches the selector, and the result after it has succeeded.
   */
  expectEcho(): () => void {
    const stream = this.#stream;
    const events = stream?.events;
    const isSilent = (): boolean => stream !== undefined && stream.events === events;
    return () => {
      if (isSilent()) startTimeout(this.#settings.clock, ECHO_TIMEOUT_MS, () => isSilent() && stream?.end());
    };
  }

  close(): void {
    this.#isClosed = true;
    this.#stream?.end();
  }

  async #run(): Promise<void> {
    const { clock } = this.#settings;
    // A denial is usually permanent, but an API server that has just started denies everything for a moment.
    const denials = new Backoff(clock, 2_000, WATCH_SECONDS * 1_000);
    // A watch on one name begins with the current state, which does not show that the connection lasts.
    const initialEvents = this.#selector.name === undefined ? 0 : 1;
    let failures: Backoff | undefined;
    while (!this.#isClosed) {
      // Failures only delay handoffs, because waiters also see the record whenever they renew their requests.
      const wasDenied = await this.#listen().then(() => false, isDenied);
      const hasWorked = (this.#stream?.events ?? 0) > initialEvents;
      if (failures === undefined || hasWorked) failures = new Backoff(clock, 100, 5_000);
      this.#stream?.end();
      this.#stream = undefined;
      if (wasDenied) this.#listener.denied();
      if (!this.#isClosed) await sleep(clock, (wasDenied ? denials : failures).next());
    }
  }

  async #listen(): Promise<void> {
    const query = new URLSearchParams({
      watch: "1",
      labelSelector: this.#selector.labelSelector,
      timeoutSeconds: String(WATCH_SECONDS),
      ...(await this.#startParameters()),
    });
    if (this.#isClosed) return;
    const response = await this.#api.stream(`${this.#api.leases}?${query.toString()}`);
    const stream = (this.#stream = { events: 0, end: () => response.destroy() });
    if (this.#isClosed) return;
    const lines = createInterface({ input: response }).on("error", () => {});
    const expiry = this.#settings.clock.after(WATCH_SECONDS * 1_000 + ECHO_TIMEOUT_MS, stream.end);
    response.on("close", () => {
      expiry.cancel();
      lines.close();
    });
    this.#listener.started();
    for await (const line of lines) {
      const event = JSON.parse(line) as WatchEvent;
      if (event.type === "ERROR") return;
      stream.events++;
      this.#listener.received(event);
    }
  }

  /** Every watch starts at the present, so an expired resourceVersion needs no special handling. */
  async #startParameters(): Promise<Record<string, string>> {
    const { name } = this.#selector;
    if (name !== undefined) return { fieldSelector: `metadata.name=${name}` };
    // Without a resourceVersion, the server would first send every Lease. An empty list supplies the current one.
    const path = `${this.#api.leases}?fieldSelector=metadata.name=${UNUSED_NAME}`;
    const { object } = await this.#api.call<LeaseList>("GET", path);
    return { resourceVersion: object?.metadata.resourceVersion ?? "" };
  }
}
