/** The connection that a URL uses unless it names a driver. It ends when it breaks, and never resends a command. */
import { connect, type Socket } from "node:net";
import { nextTick } from "../../../runtime/clock.ts";
import { detached } from "../../../runtime/context.ts";
import { warnOnce } from "../../../runtime/warning.ts";
import {
  type Command,
  type Connection,
  type Delayed,
  type Dial,
  type SourceSettings,
  type Target,
  untilServing,
} from "../connection.ts";
import { messageOf, translate } from "../errors.ts";
import { encodeCommand, ProtocolError, type Reply, ReplyParser } from "./resp.ts";
import { resetSocket } from "../../../runtime/reset-socket.ts";

interface Pending {
  readonly resolve: (reply: Reply) => void;
  readonly reject: (error: Error) => void;
  next: Pending | undefined;
}

const READ_BUFFER_BYTES = 16_384;
const TCP_KEEP_ALIVE_MS = 10_000;
/** This many buffered characters are written immediately, so that the server works while the client prepares more. */
const MAX_BUFFERED = 2_048;
/** The server requires no login. ioredis continues after these replies, so URLs that rely on that exist. */
const LOGIN_UNUSED = /no password is set|without any password configured|wrong number of arguments for 'auth'/;

export function builtinDialer(settings: SourceSettings): Dial {
  return (target, atOnce) => new BuiltinConnection(target, settings, atOnce === true);
}

class BuiltinConnection implements Connection {
  readonly #target: Target;
  readonly #settings: SourceSettings;
  readonly #atOnce: boolean;
  readonly #parser = new ReplyParser((reply) => this.#received(reply));
  /** Only channels that the server has confirmed. */
  readonly #channels = new Map<string, (message: string) => void>();
  #socket: Socket | undefined;
  #isConnected = false;
  /** Commands that have not been written yet. */
  #buffered = "";
  /** A linked list of the commands without a reply. */
  #oldest: Pending | undefined;
  #newest: Pending | undefined;
  #keepsAlive = false;
  #endedBy: Error | undefined;
  #endListeners: ((error: Error) => void)[] = [];

  constructor(target: Target, settings: SourceSettings, atOnce: boolean) {
    this.#target = target;
    this.#settings = settings;
    this.#atOnce = atOnce;
  }

  /** Takes one round trip after the socket has connected. The caller provides the timeout. */
  async ready(delayed?: Delayed): Promise<void> {
    if (this.#endedBy !== undefined) throw this.#endedBy;
    const { database, connectionName } = this.#target;
    detached(() => this.#connect());
    // In the order of the replies, so that a rejected login is reported and not its consequences.
    const steps = [
      this.#logIn(),
      database === 0 ? undefined : this.send(["select", String(database)]),
      connectionName ? this.send(["client", "setname", connectionName]).catch(ignore) : undefined,
      untilServing(this, this.#settings.clock, delayed),
    ];
    for (const step of steps) step?.catch(ignore);
    for (const step of steps) await step;
  }

  send(command: Command): Promise<unknown> {
    return new Promise((resolve, reject) => this.#submit(command, { resolve, reject, next: undefined }));
  }

  subscribe(channel: string, onMessage: (message: string) => void): Promise<void> {
    return new Promise((resolve, reject) => {
      // Synchronous, because a message may follow in the same chunk.
      const confirmed = (): void => {
        this.#channels.set(channel, onMessage);
        resolve();
      };
      this.#submit(["subscribe", channel], { resolve: confirmed, reject, next: undefined });
    });
  }

  async unsubscribe(channel: string): Promise<void> {
    await this.send(["unsubscribe", channel]);
  }

  keepAlive(on: boolean): void {
    this.#keepsAlive = on;
    if (on) this.#socket?.ref();
    else this.#socket?.unref();
  }

  onEnd(listener: (error: Error) => void): void {
    if (this.#endedBy === undefined) this.#endListeners.push(listener);
    else listener(this.#endedBy);
  }

  close(): void {
    this.#endListeners = [];
    this.#end(new Error("the connection was closed"));
  }

  #connect(): void {
    const { socket: address, tls } = this.#target;
    // A reused buffer saves an allocation per reply. TLS sockets, and runtimes that ignore `onread`, emit "data".
    let buffer = Buffer.alloc(0);
    const onread = {
      // Cloudflare Workers detach the buffer in each read, which empties it, and pass its memory to the callback.
      buffer: () => (buffer.length > 0 ? buffer : (buffer = Buffer.allocUnsafeSlow(READ_BUFFER_BYTES))),
      callback: (length: number, bytes: Uint8Array) => this.#read(Buffer.from(bytes.buffer, bytes.byteOffset, length)),
    };
    // node:tls is slow to load.
    const socket = tls
      ? process.getBuiltinModule("node:tls").connect({ ...address, ...tls })
      : connect({ ...address, onread });
    this.#socket = socket;
    socket.on("error", (error) => this.#end(error));
    socket.on("close", () => this.#end(new Error("the server closed the connection")));
    socket.on("end", () => this.#end(new Error("the server closed the connection")));
    socket.on("data", (chunk: Buffer) => this.#read(chunk));
    // Nothing is written before the certificate has been verified.
    socket.once(tls ? "secureConnect" : "connect", () => {
      socket.setNoDelay(true);
      socket.setKeepAlive(true, TCP_KEEP_ALIVE_MS);
      this.#isConnected = true;
      this.keepAlive(this.#keepsAlive);
      this.#flush();
    });
    this.keepAlive(this.#keepsAlive);
  }

  async #logIn(): Promise<void> {
    const { username, password = "" } = this.#target;
    if (!username && !password) return;
    try {
      await this.send(username ? ["auth", username, password] : ["auth", password]);
    } catch (error) {
      // The client's list of secrets lacks a password that was rotated after it started.
      if (!LOGIN_UNUSED.test(messageOf(error))) throw translate(error, [password]);
      warnOnce("HOLDFAST_REDIS_LOGIN_UNUSED", "the Redis server does not use the login in the URL");
    }
  }

  /** A command on an idle connection is written immediately. The others of one turn share a system call. */
  #submit(command: Command, pending: Pending): void {
    if (this.#endedBy !== undefined) return pending.reject(this.#endedBy);
    const isFirstBuffered = this.#buffered === "";
    this.#buffered += encodeCommand(command);
    const previous = this.#newest;
    this.#newest = pending;
    if (previous === undefined) this.#oldest = pending;
    else previous.next = pending;
    if (previous === undefined || this.#atOnce || this.#buffered.length >= MAX_BUFFERED) this.#flush();
    else if (isFirstBuffered) nextTick(this.#flush);
  }

  readonly #flush = (): void => {
    const text = this.#buffered;
    if (!this.#isConnected || text === "") return;
    this.#buffered = "";
    this.#socket?.write(text);
  };

  /** Returns true, which tells `onread` to continue. */
  #read(chunk: Buffer): true {
    try {
      this.#parser.push(chunk);
    } catch (error) {
      this.#end(error as Error);
    }
    return true;
  }

  #received(reply: Reply): void {
    if (this.#endedBy !== undefined) return;
    if (this.#channels.size > 0 && Array.isArray(reply) && reply[0] === "message") {
      const [, channel, message] = reply;
      if (typeof channel === "string" && typeof message === "string") this.#channels.get(channel)?.(message);
      return;
    }
    const pending = this.#oldest;
    // A server that refuses the connection, as at maxclients, sends an unsolicited error.
    if (pending === undefined)
      throw reply instanceof Error ? reply : new ProtocolError("no command was waiting for it");
    this.#oldest = pending.next;
    if (pending.next === undefined) this.#newest = undefined;
    // Otherwise one answered command in the old generation would keep all later ones from being collected young.
    pending.next = undefined;
    if (reply instanceof Error) pending.reject(reply);
    else pending.resolve(reply);
  }

  #end(error: Error): void {
    if (this.#endedBy !== undefined) return;
    this.#endedBy = error;
    this.#buffered = "";
    if (this.#socket !== undefined && this.#isConnected && this.#oldest !== undefined) resetSocket(this.#socket);
    else this.#socket?.destroy();
    for (let pending = this.#oldest; pending !== undefined; pending = pending.next) pending.reject(error);
    this.#oldest = this.#newest = undefined;
    for (const listener of this.#endListeners.splice(0)) listener(error);
  }
}

function ignore(): void {}
