/**
 * A session outlives its connections. It goes from server to server, shows its password, sets its watches again, and knows for how
 * long no server can have ended it.
 */
import { Backoff } from "../../runtime/backoff.ts";
import { instant, type Instant, sleep, type Timer } from "../../runtime/clock.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import { Connection, type ConnectionOptions } from "./connection.ts";
import { type Credential, Credentials } from "./credentials.ts";
import { SessionExpiredError, ZooKeeperError } from "./errors.ts";
import { type Host, HostList, hostText } from "./hosts.ts";
import { closeSession, type Operation } from "./operations.ts";
import { type ConnectResponse, NO_PASSWORD } from "./records.ts";
import { RequestQueue } from "./request-queue.ts";
import type { SessionIdentity, SessionOptions, SessionState, SubmitOptions } from "./session-options.ts";
import { type SessionTiming, sessionTiming } from "./timing.ts";
import { Watches } from "./watches.ts";

/** "used": something was answered on it; "refused": see `ConnectionOptions.onEnd`; "failed": anything else. */
type ConnectionEnd = "used" | "refused" | "failed";

const FIRST_DELAY_MS = 20;
const LONGEST_DELAY_MS = 500;
const CLOSE_WITHIN_MS = 2_000;
/**
 * How long a new connection may take to answer for the session; twice as long after each one that never did, for servers that are slow. A
 * server that is starting may accept a connection and forget it.
 */
const FIRST_ANSWER_MS = 1_000;
/** While there is no connection, requests that have waited too long are looked for so many times in the longest wait. */
const WAIT_CHECKS = 10;

export class Session {
  readonly watches: Watches;
  readonly #options: SessionOptions;
  readonly #hosts: HostList;
  readonly #requests: RequestQueue;
  readonly #credentials: Credentials;
  readonly #listeners = new Set<(state: SessionState) => void>();
  readonly #over = new AbortController();
  #state: SessionState = "connecting";
  #endedBy: ZooKeeperError | undefined;
  #identity: SessionIdentity;
  #timeoutMs: number;
  #syncLimitMs: number;
  #timing: SessionTiming;
  #lastZxid = 0n;
  /** The instant before the newest answered packet was sent. */
  #confirmedAt: Instant;
  #connection: Connection | undefined;
  /** Connections in a row that were given up without an answer. */
  #unanswered = 0;
  #lastFailure: Error = new ZooKeeperError("CONNECTION_LOSS", "the handshake has not completed");
  #closing: Promise<void> | undefined;
  /** Runs while requests wait for a connection. */
  #waitTimer: Timer | undefined;
  #keepsAlive = true;
  #alive: Timer | undefined;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#hosts = new HostList(options.hosts, options.clock);
    this.#credentials = new Credentials(options.auth);
    this.#confirmedAt = instant(options.clock);
    this.#requests = new RequestQueue({ ...options, onIdle: () => this.#updateAlive() });
    this.watches = new Watches(options.showPath);
    this.#identity = options.identity ?? { id: 0n, password: NO_PASSWORD };
    this.#timeoutMs = options.sessionTimeoutMs;
    this.#syncLimitMs = options.syncLimitMs;
    this.#timing = this.#newTiming();
  }

  get state(): SessionState {
    return this.#state;
  }

  /** The server that we are connected to. */
  get server(): string | undefined {
    return this.#connection?.attached === true ? hostText(this.#connection.host) : undefined;
  }

  get identity(): SessionIdentity {
    return this.#identity;
  }

  /** What the server agreed to. */
  get timeoutMs(): number {
    return this.#timeoutMs;
  }

  /** When the newest answered packet was sent. */
  get confirmedAt(): Instant {
    return this.#confirmedAt;
  }

  /** The last transaction that an answer has told of. */
  get lastZxid(): bigint {
    return this.#lastZxid;
  }

  get hasCredentials(): boolean {
    return this.#credentials.size > 0 || this.#options.sasl !== undefined;
  }

  /**
   * What is left until the local session deadline, in ms; 0 or less when it has passed. Elapsed time is the larger of what
   * the two clocks say: a suspended machine stops the monotonic one.
   */
  remainingMs(): number {
    const { monoMs, wallMs } = this.#confirmedAt;
    const { clock } = this.#options;
    return this.#timing.validMs - Math.max(clock.monotonicMs() - monoMs, clock.wallMs() - wallMs);
  }

  /** Returns what takes the listener away. */
  onState(listener: (state: SessionState) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Resolves when a server has given us the session and accepted our credentials. */
  async start(signal: AbortSignal | undefined): Promise<void> {
    const { clock, connectWithinMs } = this.#options;
    signal?.throwIfAborted();
    const attached = Promise.withResolvers<void>();
    const stop = this.onState((state) => (state === "connected" ? attached.resolve() : attached.reject(this.#endedBy)));
    const timeout = startTimeout(clock, connectWithinMs, () => this.#end("closed", this.#unreachable()));
    const onAbort = (): void => this.#end("closed", closedError());
    signal?.addEventListener("abort", onAbort, { once: true });
    this.#updateAlive();
    void this.#run();
    try {
      await attached.promise;
      await this.#credentials.accepted;
    } catch (error) {
      signal?.throwIfAborted();
      throw error;
    } finally {
      timeout.cancel();
      stop();
      signal?.removeEventListener("abort", onAbort);
    }
  }

  submit<T>(operation: Operation<T>, { signal, more = false }: SubmitOptions = {}): Promise<T> {
    if (this.#endedBy !== undefined) return Promise.reject(this.#endedBy);
    const answer = this.#requests.add(operation, this.#options.clock.monotonicMs(), signal);
    if (this.#connection?.attached === true) this.#connection.flush(more);
    else this.#limitWaiting();
    this.#updateAlive();
    return answer;
  }

  /** Shows a credential, now and after every reconnect. */
  authenticate(credential: Credential): Promise<void> {
    if (this.#endedBy !== undefined) return Promise.reject(this.#endedBy);
    const connection = this.#connection;
    return this.#credentials.add(credential, connection?.attached ? (bytes) => connection.send(bytes) : undefined);
  }

  /** Sets the watches on `path` again, after the server was asked to remove some of them. */
  resetWatches(path: string): void {
    if (this.#connection?.attached !== true) return;
    for (const bytes of this.watches.resetPackets(this.#lastZxid, path)) this.#connection.send(bytes);
    this.watches.deliverMissed(path);
  }

  /** From now on; see `ClientOptions.syncLimitMs`. */
  setSyncLimit(syncLimitMs: number): void {
    this.#syncLimitMs = syncLimitMs;
    this.#timing = this.#newTiming();
    this.#connection?.setTiming(this.#timing);
  }

  #newTiming(): SessionTiming {
    return sessionTiming(this.#timeoutMs, this.#syncLimitMs, this.#hosts.size);
  }

  /** Whether an idle session keeps the process alive. A request that waits for its answer always does. */
  keepAlive(keep: boolean): void {
    this.#keepsAlive = keep;
    this.#updateAlive();
  }

  /** Ends the session on the server, if that can be reached: its ephemeral nodes go at once. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#connection?.attached === true) {
      const answered = this.submit(closeSession()).catch(() => {});
      await Promise.race([answered, sleep(this.#options.clock, CLOSE_WITHIN_MS, this.#over.signal).catch(() => {})]);
    }
    this.#end("closed", closedError());
  }

  async #run(): Promise<void> {
    const { clock } = this.#options;
    let backoff = new Backoff(clock, FIRST_DELAY_MS, LONGEST_DELAY_MS);
    let delayMs = 0;
    let failures = 0;
    let refusals = 0;
    while (this.#endedBy === undefined) {
      const host = this.#hosts.next();
      let end = await this.#connect(host);
      refusals = end === "used" ? 0 : refusals + (end === "refused" ? 1 : 0);
      // One server alone may be behind the others, or believe that it is still their leader.
      if (end === "refused" && refusals >= this.#hosts.size && (await this.#isKnown(host))) {
        end = await this.#connect(host);
        // It serves, and still has less than this session has seen: an older backup was restored.
        if (end === "refused" && this.remainingMs() <= 0) this.#end("expired", new SessionExpiredError());
      }
      if (end === "used") [failures, backoff] = [0, new Backoff(clock, FIRST_DELAY_MS, LONGEST_DELAY_MS)];
      // The delay grows once per round through all servers.
      if (failures++ % this.#hosts.size === 0) delayMs = backoff.next();
      await sleep(clock, delayMs, this.#over.signal).catch(() => {});
    }
  }

  /** Lives as long as the connection. */
  #connect(host: Host): Promise<ConnectionEnd> {
    let end: ConnectionEnd = "failed";
    return this.#open(host, this.#lastZxid, {
      onAttach: (response, sentAt) => this.#attach(response, sentAt),
      onAnswer: (sentAt, zxid) => {
        end = "used";
        if (zxid > 0n) this.#lastZxid = zxid;
        this.#confirm(sentAt);
      },
      onEnd: (cause) => this.#connectionLost(cause),
    }).then((refused) => (refused ? "refused" : end));
  }

  /**
   * Asks a server that has refused whether it knows the session at all. A server that has lost its data refuses for ever, because it has
   * seen less than the session; but it says that a session is unknown when the session claims to have seen nothing.
   */
  async #isKnown(host: Host): Promise<boolean> {
    if (this.#lastZxid === 0n || this.#endedBy !== undefined) return false;
    let known = false;
    await this.#open(host, 0n, {
      onAttach: (response) => {
        known = this.#isOurs(response);
        if (!known) this.#end("expired", new SessionExpiredError());
        return undefined;
      },
      onAnswer: () => {},
      onEnd: () => {},
    });
    return known;
  }

  /** Resolves when the connection has ended, to whether the server refused it. */
  #open(
    host: Host,
    lastZxid: bigint,
    events: Pick<ConnectionOptions, "onAttach" | "onAnswer"> & { onEnd(cause: Error): void },
  ): Promise<boolean> {
    const { clock } = this.#options;
    const connectTimeoutMs = Math.min(this.#timing.connectTimeoutMs, FIRST_ANSWER_MS * 2 ** this.#unanswered);
    const givenUpAtMs = clock.monotonicMs() + connectTimeoutMs;
    let answered = false;
    return new Promise((resolve) => {
      try {
        this.#connection = new Connection({
          ...this.#options,
          host,
          requests: this.#requests,
          connectTimeoutMs,
          connectRequest: {
            lastZxid,
            timeoutMs: this.#options.sessionTimeoutMs,
            sessionId: this.#identity.id,
            password: this.#identity.password,
          },
          onAttach: (response, sentAt) => {
            answered = true;
            return events.onAttach(response, sentAt);
          },
          onAnswer: (sentAt, zxid) => events.onAnswer(sentAt, zxid),
          onEvent: (event) => this.watches.deliver(event),
          onAuth: (errorCode) => {
            const error = this.#credentials.answer(errorCode);
            if (error !== undefined) this.#end("closed", error);
          },
          onEnd: (cause, refused) => {
            this.#connection = undefined;
            if (answered) this.#unanswered = 0;
            else if (clock.monotonicMs() >= givenUpAtMs) this.#unanswered++;
            if (isAuthFailure(cause)) this.#end("closed", cause);
            events.onEnd(cause);
            resolve(refused);
          },
        });
      } catch (error) {
        // The options for TLS cannot be used: trying again does not help.
        this.#end(
          "closed",
          new ZooKeeperError("INVALID_ARGUMENT", "cannot open a socket with these options. Check the TLS settings.", {
            cause: error,
          }),
        );
        resolve(false);
      }
    });
  }

  #attach(response: ConnectResponse, sentAt: Instant): { first: Buffer[]; timing: SessionTiming } | undefined {
    if (this.#identity.id !== 0n && !this.#isOurs(response)) {
      this.#end("expired", new SessionExpiredError());
      return undefined;
    }
    if (response.timeoutMs <= 0) return undefined;
    this.#identity = { id: response.sessionId, password: response.password };
    this.#timeoutMs = response.timeoutMs;
    this.#timing = this.#newTiming();
    this.#confirm(sentAt);
    const first = [...this.#credentials.packets(), ...this.watches.resetPackets(this.#lastZxid)];
    const before = this.#state;
    this.#setState("connected");
    if (before === "suspended") this.watches.deliverMissed();
    return { first, timing: this.#timing };
  }

  #isOurs({ timeoutMs, sessionId }: ConnectResponse): boolean {
    return timeoutMs > 0 && sessionId === this.#identity.id;
  }

  #connectionLost(cause: Error): void {
    this.#lastFailure = cause;
    this.#requests.connectionLost(cause);
    if (this.#endedBy !== undefined) return;
    if (this.#closing !== undefined) this.#end("closed", closedError());
    else if (this.#state === "connected") this.#setState("suspended");
    this.#limitWaiting();
  }

  #confirm(sentAt: Instant): void {
    if (sentAt.monoMs > this.#confirmedAt.monoMs) this.#confirmedAt = sentAt;
  }

  /** While there is no connection, a request waits for one as long as the session may be trusted, and then fails. */
  #limitWaiting(): void {
    if (this.#waitTimer !== undefined || this.#requests.waiting === 0 || this.#endedBy !== undefined) return;
    const { clock } = this.#options;
    const longestMs = this.#timing.validMs;
    this.#waitTimer = clock.after(longestMs / WAIT_CHECKS, () => {
      this.#waitTimer = undefined;
      if (this.#connection?.attached === true) return;
      this.#requests.failWaiting(clock.monotonicMs() - longestMs, this.#lastFailure);
      this.#limitWaiting();
    });
  }

  #end(state: "expired" | "closed", error: ZooKeeperError): void {
    if (this.#endedBy !== undefined) return;
    this.#endedBy = error;
    this.#over.abort();
    this.#waitTimer?.cancel();
    this.#connection?.destroy(error);
    this.#requests.failAll(error);
    this.#credentials.failAll(error);
    this.#setState(state);
    this.watches.deliverLost();
    this.#updateAlive();
  }

  #setState(state: SessionState): void {
    if (this.#state === state || this.#state === "expired" || this.#state === "closed") return;
    this.#state = state;
    for (const listener of this.#listeners) listener(state);
  }

  #updateAlive(): void {
    const wanted = this.#endedBy === undefined && (this.#keepsAlive || !this.#requests.idle);
    if (wanted) this.#alive ??= this.#options.clock.stayAlive();
    else {
      this.#alive?.cancel();
      this.#alive = undefined;
    }
  }

  #unreachable(): ZooKeeperError {
    const message = `no ZooKeeper server responded within ${this.#options.connectWithinMs} ms: ${this.#lastFailure.message}`;
    return new ZooKeeperError("UNREACHABLE", message, { cause: this.#lastFailure });
  }
}

function isAuthFailure(error: Error): error is ZooKeeperError {
  return error instanceof ZooKeeperError && (error.code === "AUTH_FAILED" || error.code === "SASL_REQUIRED");
}

function closedError(): ZooKeeperError {
  return new ZooKeeperError("CLOSED", "the ZooKeeper client is closed");
}
