/** HTTPS requests to the API server: connection reuse, credential rotation, rate limiting and errors. */
import type { ClientRequest, IncomingMessage } from "node:http";
import { Agent, request } from "node:https";
import { text } from "node:stream/consumers";
import { withCertificateAdvice } from "../../config/tls.ts";
import { sleep } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import { parseJson } from "../../runtime/json.ts";
import { ReconnectLimit } from "../../runtime/reconnect-limit.ts";
import { startTimeout, withTimeout } from "../../runtime/timeouts.ts";
import { VERSION } from "../../runtime/version.ts";
import type { Credentials } from "./credentials.ts";
import { refusalError, type Status, statusError } from "./errors.ts";
import type { Settings } from "./options.ts";
import { asksToRetry, Throttle } from "./throttle.ts";

export interface Reply<T> {
  /** Undefined if the Lease does not exist or a write condition failed. */
  readonly object: T | undefined;
  /** The server's clock, rounded down to a second. */
  readonly nowMs: number;
}

export interface CallOptions {
  readonly signal: AbortSignal;
  /** A lock or a place in a queue may depend on the request, so it does not wait for `Retry-After`. */
  readonly isUrgent?: boolean;
}

/** With `includeObject=None`, a Table has the object's resourceVersion but not its content. */
const ACCEPT_TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1,application/json";
/** The kubelet replaces a token at least two minutes before it expires. */
const CREDENTIALS_TTL_MS = 60_000;
/** A refused request gives up before its timeout, which the caller would take for an outage. */
const RETRY_SHARE_OF_TIMEOUT = 0.9;
/**
 * A NAT may have dropped a connection, or a load balancer may have routed it to a frozen server. A renewal could be
 * waiting behind the request, so after this much silence it is also sent on another connection.
 */
const SUSPECT_AFTER_MS = 2_000;

export class Api {
  /** The path of the namespace's Leases. */
  readonly leases: string;
  readonly #settings: Settings;
  // Idle connections close before the API server or a typical load balancer would drop them. The record engine
  // limits concurrency by priority, whereas a limit on sockets would make renewals wait behind other calls.
  readonly #agent = new Agent({ keepAlive: true, timeout: 50_000 });
  readonly #throttle: Throttle;
  /** While the server is unreachable, every request would open a connection of its own. */
  readonly #reconnectLimit: ReconnectLimit;
  #credentials: (PromiseWithResolvers<Credentials> & { untilMs: number }) | undefined;
  #isClosed = false;

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#throttle = new Throttle(settings.clock, settings.commandTimeoutMs);
    this.#reconnectLimit = new ReconnectLimit(settings.clock, isConnectionFailure);
    this.leases = `/apis/coordination.k8s.io/v1/namespaces/${settings.namespace}/leases`;
  }

  /** Without `options`, the command timeout applies. */
  async call<T>(method: string, path: string, body?: object, options?: CallOptions): Promise<Reply<T>> {
    if (options === undefined) {
      return await this.within((signal) => this.call(method, path, body, { signal }), this.#settings.commandTimeoutMs);
    }
    const response = await this.#send(method, path, body, options);
    const { statusCode = 0, headers } = response;
    const content = parseJson(await text(response)) as (T & Status) | undefined;
    const nowMs = Date.parse(headers.date ?? "");
    // A 404 from a gateway, or for the namespace, does not mean that the lock is free.
    const isMiss = [404, 409].includes(statusCode) && /^lease/i.test(content?.details?.kind ?? "");
    if (!content?.kind || (statusCode >= 300 && !isMiss)) throw statusError(statusCode, content);
    if (Number.isNaN(nowMs)) throw new ConfigError("the response has no Date header. A proxy must not remove it.");
    return { object: isMiss ? undefined : content, nowMs };
  }

  /** Starts a watch. The command timeout applies until the headers arrive. */
  stream(path: string): Promise<IncomingMessage> {
    return this.within(async (signal) => {
      const response = await this.#send("GET", path, undefined, { signal });
      if (response.statusCode === 200) return response;
      throw statusError(response.statusCode ?? 0, await statusOf(response));
    }, this.#settings.commandTimeoutMs);
  }

  /** Aborts `work` and rejects after `timeoutMs`. */
  within<T>(work: (signal: AbortSignal) => Promise<T>, timeoutMs: number): Promise<T> {
    const timeout = new AbortController();
    return withTimeout(this.#settings.clock, timeoutMs, work(timeout.signal), () => {
      timeout.abort();
      return new EngineUnavailableError(`${this.#settings.server} did not respond within ${timeoutMs} ms`);
    });
  }

  /** Resolves when the headers have arrived. Repeating a request is safe, because every write is conditional. */
  async #send(method: string, path: string, body: object | undefined, options: CallOptions): Promise<IncomingMessage> {
    const { clock, commandTimeoutMs, server } = this.#settings;
    const { signal, isUrgent = false } = options;
    const deadlineMs = clock.monotonicMs() + RETRY_SHARE_OF_TIMEOUT * commandTimeoutMs;
    let pauseMs = this.#throttle.pauseMs(isUrgent, 0);
    for (let attempts = 1; ; attempts++) {
      if (pauseMs > 0) await sleep(clock, pauseMs, signal);
      const sentMs = clock.monotonicMs();
      const response = await this.#reconnectLimit.attempt(() => this.#sendWithCredentials(method, path, body, signal));
      if (!asksToRetry(response)) return response;
      this.#throttle.noteRefusal(response);
      const status = await statusOf(response);
      const roundTripMs = clock.monotonicMs() - sentMs;
      const spareMs = deadlineMs - clock.monotonicMs() - roundTripMs;
      const isFirstPause = attempts === 1 && pauseMs === 0;
      pauseMs = this.#throttle.pauseMs(isUrgent, attempts);
      // One refusal must not fail a call, even if it took long to arrive.
      if (isFirstPause) pauseMs = Math.min(pauseMs, Math.max(0, spareMs));
      if (pauseMs > spareMs) throw refusalError(server, response, status);
    }
  }

  /** Retries once if the credentials or the connection may have been stale. */
  async #sendWithCredentials(
    method: string,
    path: string,
    body: object | undefined,
    signal: AbortSignal,
  ): Promise<IncomingMessage> {
    const { server } = this.#settings;
    for (let isRetry = false; ; isRetry = true) {
      const credentials = await this.#currentCredentials();
      let response: IncomingMessage;
      try {
        response = await this.#exchange(method, path, body, { ...credentials, signal });
      } catch (cause) {
        // Each idle connection to the same server could cost another timeout, and the CA may have changed.
        this.closeIdleSockets();
        this.#credentials = undefined;
        const { code = "", message } = cause as NodeJS.ErrnoException;
        // The server may have closed an idle connection just as it was reused.
        if (!isRetry && ["ECONNRESET", "EPIPE"].includes(code)) continue;
        throw new EngineUnavailableError(`${server}: ${withCertificateAdvice(message || code)}`, { cause });
      }
      if (response.statusCode !== 401 || isRetry) return response;
      this.#credentials = undefined;
      response.resume();
    }
  }

  closeIdleSockets(): void {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  close(): void {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  #exchange(method: string, path: string, body: object | undefined, options: Credentials): Promise<IncomingMessage> {
    if (this.#isClosed) throw new Error("the connection is closed");
    const content = body === undefined ? "" : JSON.stringify(body);
    const headers = {
      ...options.headers,
      Accept: method === "PATCH" ? ACCEPT_TABLE : "application/json",
      "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
      "Content-Length": Buffer.byteLength(content),
      "User-Agent": `holdfast/${VERSION}`,
    };
    const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
    const pending = new Set<ClientRequest>();
    const start = (): void => {
      const sent = request(this.#settings.server + path, { agent: this.#agent, ...options, method, headers }, resolve);
      pending.add(sent);
      sent.on("socket", (socket) => socket.unref()).on("response", () => pending.delete(sent));
      // Either failure ends the call, so that it can be retried. The other request may never get a response.
      sent.on("error", reject).end(content);
    };
    start();
    const suspicion = startTimeout(this.#settings.clock, SUSPECT_AFTER_MS, () => {
      if (this.#isClosed) return;
      this.closeIdleSockets();
      start();
    });
    return promise.finally(() => {
      suspicion.cancel();
      for (const sent of pending) sent.destroy();
    });
  }

  /** Concurrent requests share one load, which may run a login plugin. One that hangs is eventually replaced. */
  #currentCredentials(): Promise<Credentials> {
    const nowMs = this.#settings.clock.monotonicMs();
    if (this.#credentials === undefined || nowMs >= this.#credentials.untilMs) {
      const patienceMs = Math.min(this.#settings.connectTimeoutMs, CREDENTIALS_TTL_MS);
      const load = { ...Promise.withResolvers<Credentials>(), untilMs: nowMs + patienceMs };
      this.#settings.loadCredentials().then((credentials) => {
        load.resolve(credentials);
        // If this load was only slow, its replacement is probably as slow, and would be replaced in turn.
        this.#credentials?.resolve(credentials);
      }, load.reject);
      load.promise.then(
        () => (load.untilMs = nowMs + CREDENTIALS_TTL_MS),
        () => (load.untilMs = -Infinity),
      );
      this.#credentials = load;
    }
    return this.#credentials.promise;
  }
}

/** An abort is the decision of one caller, so it must not fail the requests of others. */
function isConnectionFailure(error: unknown): boolean {
  return error instanceof EngineUnavailableError && (error.cause as Error | undefined)?.name !== "AbortError";
}

/** The body only adds detail to an error, and a server that is shutting down may cut it off. */
async function statusOf(response: IncomingMessage): Promise<Status | undefined> {
  return parseJson(await text(response).catch(() => "")) as Status | undefined;
}
