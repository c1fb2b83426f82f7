/** One connection to one server, from the first byte to the last: handshake, pings, time-outs, replies, events. */
import { currentLogin } from "../../config/rotated-login.ts";
import { type Clock, instant, type Instant, nextTick, type Timer } from "../../runtime/clock.ts";
import { detached } from "../../runtime/context.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import { codeOf, ProtocolError, serverError, ZooKeeperError } from "./errors.ts";
import { FrameReader, readReplyHeader, type ReplyHeader, requestPacket } from "./frames.ts";
import { type Host, hostText } from "./hosts.ts";
import { JuteReader } from "./jute.ts";
import { OpCode, Xid } from "./protocol.ts";
import {
  type ConnectRequest,
  connectPacket,
  type ConnectResponse,
  readConnectResponse,
  readServerEvent,
  type ServerEvent,
} from "./records.ts";
import type { RequestQueue } from "./request-queue.ts";
import { SaslExchange, type SaslOptions } from "./sasl.ts";
import type { OpenSocket, TlsOptions, ClientSocket } from "./socket.ts";
import type { SessionTiming } from "./timing.ts";

/**
 * - "refused": the server closed the connection instead of responding. It does so while it has no leader, and when it
 *   has seen fewer transactions than the session.
 * - "timed-out": the handshake did not complete in time.
 */
export type HandshakeFailure = "refused" | "timed-out";

export interface ConnectionOptions {
  readonly host: Host;
  readonly tls: TlsOptions | undefined;
  readonly sasl: SaslOptions | undefined;
  readonly openSocket: OpenSocket;
  readonly clock: Clock;
  readonly requests: RequestQueue;
  readonly maxReplyBytes: number;
  /** A ping is sent when the oldest request has had no answer for so long; 0: never. */
  readonly latePingMs: number;
  readonly connectTimeoutMs: number;
  readonly connectRequest: ConnectRequest;
  /** The server has responded to the connect request and applied the timeout, even if authentication then fails. */
  onResponse(response: ConnectResponse, sentAt: Instant): void;
  /**
   * The server has answered for the session. `sentAt`: the instant before it was asked. Returns what to send before everything
   * else and the time-outs from now on; undefined closes the connection.
   */
  onAttach(response: ConnectResponse, sentAt: Instant): { first: Buffer[]; timing: SessionTiming } | undefined;
  /** The server has answered something that was sent at `sentAt`. `zxid`: the last change that it had seen, or 0. */
  onAnswer(sentAt: Instant, zxid: bigint): void;
  onEvent(event: ServerEvent): void;
  onAuth(errorCode: number): void;
  /** Called once. */
  onEnd(cause: Error, failure: HandshakeFailure | undefined): void;
}

export class Connection {
  readonly #options: ConnectionOptions;
  readonly #socket: ClientSocket;
  readonly #frames: FrameReader;
  /** The instant before the server was asked for the session. */
  #askedAt: Instant;
  #asked = false;
  #answeredForSession = false;
  #timing: SessionTiming | undefined;
  #lastSentMs: number;
  /** The time of the last complete reply. Partial frames and events do not show that the server processes requests. */
  #lastReceivedMs: number;
  #login: { readonly exchange: SaslExchange; readonly response: ConnectResponse } | undefined;
  /** The read time-out has passed, and a last ping is out. */
  #lastChance = false;
  #pings: Instant[] = [];
  #timer: Timer;
  #latePingTimer: Timer | undefined;
  #flushing = false;
  #ended = false;

  constructor(options: ConnectionOptions) {
    const { clock, host, tls, openSocket, connectRequest, maxReplyBytes, connectTimeoutMs } = options;
    this.#options = options;
    this.#frames = new FrameReader(maxReplyBytes);
    this.#askedAt = instant(clock);
    this.#lastSentMs = this.#lastReceivedMs = this.#askedAt.monoMs;
    // Watchers must not inherit the async context of the caller that happened to connect.
    const socket = detached(() =>
      openSocket(host, tls, () => {
        this.#askedAt = instant(clock);
        this.#asked = true;
        socket.write(connectPacket(connectRequest));
      }),
    );
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => this.#receive(chunk));
    socket.on("error", (error) => this.#end(error));
    socket.on("close", () => this.#end(this.#loss("the server closed the connection")));
    this.#timer = startTimeout(clock, connectTimeoutMs, () =>
      this.#end(this.#loss(`no response within ${Math.round(connectTimeoutMs)} ms`), "timed-out"),
    );
  }

  get host(): Host {
    return { ...this.#options.host, address: this.#socket.remoteAddress };
  }

  /** The session may send requests. */
  get attached(): boolean {
    return this.#timing !== undefined && !this.#ended;
  }

  /**
   * Sends the requests that have not been sent. At once when no request is unanswered: whoever makes one request at a time loses no
   * time. Otherwise, or if there is `more` to come, once everything that runs now has added its requests: one write for
   * all of them.
   */
  flush(more: boolean): void {
    if (!this.attached) return;
    if (!more && this.#options.requests.unanswered === 0) {
      this.#flush();
      return;
    }
    if (this.#flushing) return;
    this.#flushing = true;
    // After the promise callbacks of this turn: callers that got their answers together send their next requests together.
    nextTick(() => {
      this.#flushing = false;
      this.#flush();
    });
  }

  /** Sends a packet of the session itself, before the requests that have not been sent. */
  send(bytes: Buffer): void {
    if (this.#ended) return;
    this.#lastSentMs = this.#options.clock.monotonicMs();
    this.#socket.write(bytes);
  }

  /** Other time-outs from now on. */
  setTiming(timing: SessionTiming): void {
    if (!this.attached) return;
    this.#timing = timing;
    this.#timer.cancel();
    this.#checkTimes();
  }

  /** Ends it from our side. */
  destroy(cause: Error): void {
    this.#end(cause);
  }

  #flush(): void {
    if (!this.attached) return;
    const { clock, requests } = this.#options;
    const at = instant(clock);
    const bytes = requests.takeBytes(at);
    if (bytes === undefined) return;
    this.#lastSentMs = at.monoMs;
    this.#socket.write(bytes);
    this.#pingWhenLate();
  }

  #receive(chunk: Buffer): void {
    try {
      for (const body of this.#frames.frames(chunk)) {
        if (this.#ended) return;
        if (this.#timing === undefined) this.#handshake(body);
        else this.#read(new JuteReader(body));
      }
      if (this.#options.requests.shouldRefill) this.flush(true);
    } catch (error) {
      this.#end(error instanceof Error ? error : new ProtocolError(String(error)));
    }
  }

  /** A server that requires SASL closes the session if any other request, even a ping, precedes the end of the exchange. */
  #handshake(body: Buffer): void {
    if (this.#login !== undefined) {
      const next = this.#login.exchange.next(body);
      if (next === undefined) this.#attach(this.#login.response);
      else this.send(next);
      return;
    }
    const { sasl, clock } = this.#options;
    const response = readConnectResponse(body);
    this.#answeredForSession = true;
    this.#options.onResponse(response, this.#askedAt);
    if (this.#ended) return;
    if (sasl === undefined || response.timeoutMs <= 0) this.#attach(response);
    else {
      this.#login = { exchange: new SaslExchange(currentLogin(sasl) as SaslOptions, clock), response };
      this.send(this.#login.exchange.start());
    }
  }

  #attach(response: ConnectResponse): void {
    this.#timer.cancel();
    this.#lastReceivedMs = this.#options.clock.monotonicMs();
    const attached = this.#options.onAttach(response, this.#askedAt);
    if (attached === undefined) {
      this.#end(this.#loss("the server does not know the session"));
      return;
    }
    this.#timing = attached.timing;
    this.#socket.cork();
    for (const bytes of attached.first) this.send(bytes);
    this.#flush();
    this.#socket.uncork();
    this.#checkTimes();
  }

  #read(reader: JuteReader): void {
    const header = readReplyHeader(reader);
    switch (header.xid) {
      case Xid.notification:
        this.#options.onEvent(readServerEvent(reader));
        return;
      case Xid.ping:
        this.#answered(this.#pings.shift(), 0n); // pings carry no zxid of a change that we have seen
        return;
      case Xid.auth:
        this.#options.onAuth(header.errorCode);
        return;
      case Xid.setWatches:
        return; // the events came before it
      default:
        this.#answer(header, reader);
    }
  }

  #answer(header: ReplyHeader, reader: JuteReader): void {
    // The server closes the session after this reply, which later requests would report as an expiry.
    if (codeOf(header.errorCode) === "SASL_REQUIRED") throw serverError(header.errorCode, "authentication", undefined);
    const sentAt = this.#options.requests.answer(header, reader);
    this.#answered(sentAt, header.zxid);
  }

  #answered(sentAt: Instant | undefined, zxid: bigint): void {
    if (sentAt === undefined) return;
    const { clock, requests } = this.#options;
    this.#options.onAnswer(sentAt, zxid);
    // Replies come in order, so a ping that overtakes a request means that the request is stuck.
    if ((requests.oldestSentAt?.monoMs ?? Infinity) < sentAt.monoMs) return;
    this.#lastReceivedMs = clock.monotonicMs();
    this.#lastChance = false;
  }

  /** Sends a ping when one is due, and gives up a silent connection. Runs when the first of the two may be due. */
  #checkTimes(): void {
    const { clock } = this.#options;
    const timing = this.#timing;
    if (timing === undefined || this.#ended) return;
    const now = clock.monotonicMs();
    const silentMs = now - this.#lastReceivedMs;
    if (silentMs >= timing.readTimeoutMs) {
      this.#silent(silentMs);
      return;
    }
    if (now - this.#lastSentMs >= timing.pingIntervalMs) this.#ping();
    const nextMs = Math.min(
      this.#lastSentMs + timing.pingIntervalMs - now,
      this.#lastReceivedMs + timing.readTimeoutMs - now,
    );
    this.#timer = clock.after(Math.ceil(nextMs), () => this.#checkTimes());
  }

  /** Perhaps this process was stopped, and not the server: what has arrived meanwhile is read before the connection is given up. */
  #silent(silentMs: number): void {
    if (this.#lastChance) {
      this.#end(this.#loss(`no response for ${Math.round(silentMs)} ms`));
      return;
    }
    this.#lastChance = true;
    this.#ping();
    this.#timer = startTimeout(this.#options.clock, LAST_CHANCE_MS, () => this.#checkTimes());
  }

  #ping(): void {
    this.#pings.push(instant(this.#options.clock));
    this.send(PING);
  }

  /**
   * Server 3.8.0 may keep an answer back for seconds, until something else arrives (ZOOKEEPER-4537, mended in 3.7.2, 3.8.1 and
   * 3.9.0). A ping makes it send the answer.
   */
  #pingWhenLate(): void {
    const { latePingMs, clock, requests } = this.#options;
    if (latePingMs === 0 || this.#latePingTimer !== undefined) return;
    this.#latePingTimer = clock.after(latePingMs, () => {
      this.#latePingTimer = undefined;
      const oldest = requests.oldestSentAt;
      if (oldest === undefined || this.#ended) return;
      if (clock.monotonicMs() - oldest.monoMs >= latePingMs * LATE_SHARE && this.#pings.length === 0) this.#ping();
      this.#pingWhenLate();
    });
  }

  #loss(why: string): Error {
    return new ZooKeeperError("CONNECTION_LOSS", `${hostText(this.#options.host)}: ${why}`);
  }

  #end(cause: Error, failure?: "timed-out"): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#timer.cancel();
    this.#latePingTimer?.cancel();
    this.#socket.destroy();
    this.#options.onEnd(cause, failure ?? (this.#asked && !this.#answeredForSession ? "refused" : undefined));
  }
}

const LAST_CHANCE_MS = 20;
const PING = requestPacket(OpCode.ping, Xid.ping, () => {});
/** The check runs every `latePingMs`. A request that has waited for this share of it is late. */
const LATE_SHARE = 2 / 3;
