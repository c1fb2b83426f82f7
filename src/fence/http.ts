/**
 * A fence for an HTTP service. With marks in memory, requests for one key run in sequence, so an admitted request ends
 * before a later holder's first request starts.
 */
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { ConfigError, StaleTokenError } from "../runtime/errors.ts";
import { serializable } from "../runtime/json.ts";
import { checkKnown } from "../config/known-options.ts";
import { canonicalPaths, storedPaths } from "./http-path.ts";
import { checkEpoch, type FenceOptions, type Fencing, isStale, type Mark, markOf } from "./mark/mark.ts";

export const FENCING_HEADER = "fencing-token";

/**
 * The header to send with every request that a lock protects: `fetch(url, { headers: fencingHeaders(lock) })`.
 * @example
 * import { fencingHeaders } from "holdfast/fence";
 *
 * await locks.request("reports/7", async (lock) => {
 *   const headers = fencingHeaders(lock); // for fetch(url, { method: "PUT", headers })
 *   console.log(headers);
 * });
 */
export function fencingHeaders(fencing: Fencing, options: FenceOptions = {}): { "fencing-token": string } {
  checkKnown(options, ["epoch"]);
  const { epoch = 0 } = options;
  const mark = markOf(fencing, checkEpoch(epoch));
  return { [FENCING_HEADER]: mark.epoch === 0 ? String(mark.token) : `${mark.token};epoch=${mark.epoch}` };
}

export interface HttpFenceOptions {
  /** Identifies the resource of a request. Default: the normalized, case-sensitive path of its URL. */
  key?: ((request: { readonly method: string; readonly url: string }) => string) | undefined;
  /**
   * Stores marks externally and throws `StaleTokenError` for a stale token. Without `key`, it is called for several
   * spellings of the path. Either this or `inMemory` is required.
   */
  enter?: ((key: string, fencing: Mark) => void | Promise<void>) | undefined;
  /** Keeps marks in this process. A second process, or this one after a restart, then accepts stale tokens. */
  inMemory?: boolean | undefined;
  /** The maximum number of keys in memory. Requests for further keys get status 503. Default: 100,000. */
  maxKeys?: number | undefined;
}

export interface HttpFence {
  /** Wraps a fetch-style handler. `fencing` is undefined for a GET, HEAD or OPTIONS request without a token. */
  fetch(
    handler: (request: Request, fencing: Mark | undefined) => Response | Promise<Response>,
  ): (request: Request) => Promise<Response>;
  /**
   * Wraps a node:http listener, which must return a promise that settles when its writes are complete. If the listener,
   * `key` or `enter` fails, the connection is closed and the server emits the error as `clientError`.
   */
  node(
    listener: (request: IncomingMessage, response: ServerResponse, fencing: Mark | undefined) => Promise<void>,
  ): RequestListener;
}

const SAFE_METHODS = new Set(["GET", "HEAD", "OPTIONS"]);
const DEFAULT_MAX_KEYS = 100_000;

interface Guarded {
  seen: Mark;
  /** Settles when the requests so far have ended. */
  last: Promise<void>;
}

/** The response to a rejected request. */
class Refusal extends Error {
  readonly status: number;
  readonly code: string;

  constructor(status: number, code: string, message: string) {
    super(message);
    this.status = status;
    this.code = code;
  }

  get body(): string {
    return JSON.stringify({ status: this.status, title: this.message, code: this.code });
  }
}

const PROBLEM = { "content-type": "application/problem+json" };

class HeaderFence implements HttpFence {
  readonly #key: HttpFenceOptions["key"];
  readonly #enterElsewhere: HttpFenceOptions["enter"];
  readonly #maxKeys: number;
  readonly #guarded = new Map<string, Guarded>();

  constructor({ key, enter, inMemory, maxKeys = DEFAULT_MAX_KEYS }: HttpFenceOptions = {}) {
    if (inMemory === true ? enter !== undefined : typeof enter !== "function") {
      throw new ConfigError(
        "httpFence requires exactly one place for its marks: an enter function that stores them for all replicas, or " +
          "inMemory: true, with which a second or restarted process accepts stale tokens.",
      );
    }
    if (!(maxKeys >= 1)) throw new ConfigError("maxKeys must be at least 1");
    this.#key = key;
    this.#enterElsewhere = enter;
    this.#maxKeys = maxKeys;
  }

  fetch(
    handler: (request: Request, fencing: Mark | undefined) => Response | Promise<Response>,
  ): (request: Request) => Promise<Response> {
    return async (request) => {
      try {
        const header = request.headers.get(FENCING_HEADER);
        return await this.#guard(request, header, async (fencing) => await handler(request, fencing));
      } catch (error) {
        const refusal = refusalFor(error);
        return new Response(refusal.body, { status: refusal.status, headers: PROBLEM });
      }
    };
  }

  node(
    listener: (request: IncomingMessage, response: ServerResponse, fencing: Mark | undefined) => Promise<void>,
  ): RequestListener {
    return (request, response) => {
      const { method = "GET", url = "/" } = request;
      const header = request.headers[FENCING_HEADER];
      const value = Array.isArray(header) ? header.join(", ") : header;
      this.#guard({ method, url }, value, (fencing) => completion(listener(request, response, fencing), response))
        .catch((error: unknown) => refuse(response, error))
        // The listener failed, or its status line has been sent. Closing the connection is the only way left to report
        // it.
        .catch((error: unknown) => response.destroy(error instanceof Error ? error : undefined));
    };
  }

  async #guard<T>(
    request: { readonly method: string; readonly url: string },
    header: string | null | undefined,
    handle: (fencing: Mark | undefined) => Promise<T>,
  ): Promise<T> {
    if (header === null || header === undefined) {
      if (SAFE_METHODS.has(request.method)) return await handle(undefined);
      throw new Refusal(428, "TOKEN_REQUIRED", `send the fencing token of your lock in the header ${FENCING_HEADER}`);
    }
    const mark = serializable(parse(header));
    if (this.#enterElsewhere === undefined) {
      return await this.#inTurn(this.#key ? [checkKey(this.#key(request))] : canonicalPaths(request.url), mark, handle);
    }
    for (const key of this.#key ? [this.#key(request)] : storedPaths(request.url))
      await this.#enterElsewhere(key, mark);
    return await handle(mark);
  }

  /**
   * For each key, waits for the earlier requests and checks the token. The keys are sorted, which prevents deadlock.
   */
  async #inTurn<T>(keys: readonly string[], mark: Mark, handle: (fencing: Mark) => Promise<T>): Promise<T> {
    if (keys.length === 0) return await handle(mark);
    const [key, ...rest] = keys as [string, ...string[]];
    const guarded = this.#guarded.get(key) ?? this.#remember(key, mark);
    const ended = Promise.withResolvers<void>();
    const before = guarded.last;
    guarded.last = ended.promise;
    try {
      await before;
      if (isStale(mark, guarded.seen)) throw new StaleTokenError(key, mark.token, guarded.seen.token);
      guarded.seen = mark;
      return await this.#inTurn(rest, mark, handle);
    } finally {
      ended.resolve();
    }
  }

  #remember(key: string, seen: Mark): Guarded {
    if (this.#guarded.size >= this.#maxKeys) {
      // Deleting a mark would admit stale tokens for its key.
      throw new Refusal(503, "TOO_MANY_KEYS", `the fence has reached its limit of ${this.#maxKeys} keys (maxKeys)`);
    }
    const guarded = { seen, last: Promise.resolve() };
    this.#guarded.set(key, guarded);
    return guarded;
  }
}

/** A promise or another object would be a new key on every request, so no token would ever be stale. */
function checkKey(key: string): string {
  if (Object(key) !== key) return key;
  throw new TypeError("the key function of httpFence must return a string synchronously; received an object");
}

/** A callback-style listener returns before it has written anything, so the end of its response counts instead. */
function completion(result: Promise<void>, response: ServerResponse): Promise<void> {
  const isPromise = typeof (result as Partial<Promise<void>> | undefined)?.then === "function";
  if (isPromise || response.writableEnded || response.req.socket.destroyed) return result;
  // A pipelined response that has no socket yet emits nothing when the connection closes.
  const { socket } = response.req;
  return new Promise((resolve) => {
    const done = (): void => {
      socket.off("close", done);
      resolve();
    };
    response.once("close", done);
    socket.once("close", done);
  });
}

function parse(header: string): Mark {
  const [, token, epoch = "0"] = /^\s*(\d{1,19})\s*(?:;\s*epoch=(\d{1,10})\s*)?$/.exec(header) ?? [];
  try {
    if (token !== undefined) return markOf(BigInt(token), checkEpoch(Number(epoch)));
  } catch {
    // A value out of range counts as malformed.
  }
  throw new Refusal(400, "TOKEN_MALFORMED", `the header ${FENCING_HEADER} must be one number or "TOKEN;epoch=N"`);
}

function refuse(response: ServerResponse, error: unknown): void {
  const { status, body } = refusalFor(error);
  if (response.headersSent) throw error;
  // These describe the body that the listener meant to send.
  for (const name of ["content-length", "content-encoding"]) response.removeHeader(name);
  response.writeHead(status, PROBLEM).end(body);
}

function refusalFor(error: unknown): Refusal {
  if (error instanceof Refusal) return error;
  if (error instanceof StaleTokenError) return new Refusal(412, "STALE_TOKEN", error.message);
  throw error;
}

/**
 * Creates an HTTP fence. It rejects requests with 412 (STALE_TOKEN), 428 (TOKEN_REQUIRED), 400 (TOKEN_MALFORMED) or 503
 * (TOO_MANY_KEYS), as `application/problem+json` with that `code`.
 * @example
 * import { createServer } from "node:http";
 * import { httpFence } from "holdfast/fence";
 *
 * const fence = httpFence({ inMemory: true });
 * const service = createServer(fence.node(async (request, response) => void response.end("written")));
 */
export function httpFence(options: HttpFenceOptions): HttpFence {
  checkKnown(options ?? null, ["key", "enter", "inMemory", "maxKeys"]);
  return new HeaderFence(options);
}
