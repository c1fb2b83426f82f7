/**
 * Wake-ups over a local socket per connection (a named pipe on Windows). A waiter also stays connected to its
 * predecessor's process and checks the queue when that link closes. An unreachable socket does not prove a crash, and a
 * lost message only delays a waiter until its keep-alive. Messages are lines: `granted REQUEST TOKEN`, `check REQUEST`,
 * and first `from PEER`, which makes a link usable in both directions.
 */
import { createConnection, createServer, type Server, type Socket } from "node:net";
import { socketAddresses, SocketDirectory } from "../../platform/local-socket.ts";
import { sleep, type Clock } from "../../runtime/clock.ts";
import type { PresenceFolder } from "./presence.ts";

/** The socket of another connection, as stored in its row; null if it has none. */
export interface Address {
  readonly peer: number;
  readonly socket: string | null;
}

export interface WakeupEvents {
  granted(requestId: string, token: bigint): void;
  check(requestId: string): void;
  /** The link to a predecessor's connection has closed or failed, so its process may have crashed. */
  linkEnded(peer: number): void;
}

/** How long closing waits for wake-ups to be sent. */
const MAX_FLUSH_MS = 200;
/** A failed link is not retried for this long; otherwise each failure would start the next attempt. */
const RETRY_AFTER_MS = 1_000;
/** Bounds the output buffered for a stopped process. Beyond it, that process relies on its keep-alives. */
const MAX_UNSENT_BYTES = 64 * 1024;
const MAX_LINE_LENGTH = 256;
/** Links that no waiter needs are kept for the next wake-up, up to this many. */
const MAX_IDLE_LINKS = 64;
const MAX_FAILURES = 1_024;

/** An outgoing link. Waiters need their own, because the other side may close its idle ones. */
interface Link {
  readonly socket: Socket;
  readonly watchers: Set<string>;
}

export class Wakeups {
  readonly #clock: Clock;
  readonly #folder: PresenceFolder;
  readonly #self: number;
  readonly #events: WakeupEvents;
  readonly #links = new Map<number, Link>();
  /** Incoming links, which also carry wake-ups back. */
  readonly #callers = new Map<number, Socket>();
  readonly #sockets = new Set<Socket>();
  readonly #watching = new Map<string, readonly number[]>();
  readonly #failedAtMs = new Map<number, number>();
  readonly #directory: SocketDirectory;
  #server: Server | undefined;

  constructor(clock: Clock, folder: PresenceFolder, self: number, events: WakeupEvents) {
    this.#clock = clock;
    this.#folder = folder;
    this.#directory = new SocketDirectory(folder.path);
    this.#self = self;
    this.#events = events;
  }

  /** Resolves to the address for this connection's row, or to null if no socket can be created. */
  async listen(id: string): Promise<string | null> {
    for (const address of socketAddresses(id)) {
      const path = this.#directory.resolve(address);
      if (path === undefined || !(await this.#listenAt(path))) continue;
      this.#folder.share(address);
      return address;
    }
    return null;
  }

  #listenAt(path: string): Promise<boolean> {
    return new Promise((resolve) => {
      const server = createServer((socket) => this.#accept(socket));
      server.once("error", () => resolve(false));
      server.listen({ path, exclusive: true }, () => {
        server.removeAllListeners("error");
        // Too many open files while accepting: our waiters rely on their keep-alives.
        server.on("error", () => {});
        server.unref();
        this.#server = server;
        resolve(true);
      });
    });
  }

  /** Tells another connection that its request was granted or, without a token, that it must check. */
  send(address: Address, requestId: string, token?: bigint): void {
    const line = token === undefined ? `check ${requestId}\n` : `granted ${requestId} ${token}\n`;
    const socket = this.#callers.get(address.peer) ?? this.#linkTo(address)?.socket;
    if (socket !== undefined && socket.writableLength < MAX_UNSENT_BYTES) socket.write(line);
  }

  /**
   * Replaces the processes that a request watches. Returns false if one is unreachable, so that its exit would go
   * unnoticed.
   */
  watch(requestId: string, ahead: readonly Address[]): boolean {
    for (const peer of this.#watching.get(requestId) ?? []) {
      if (!ahead.some((each) => each.peer === peer)) this.#links.get(peer)?.watchers.delete(requestId);
    }
    if (ahead.length === 0) {
      this.#watching.delete(requestId);
      return true;
    }
    this.#watching.set(
      requestId,
      ahead.map((each) => each.peer),
    );
    let reachable = true;
    for (const address of ahead) {
      const link = this.#linkTo(address);
      if (link === undefined) reachable = false;
      else link.watchers.add(requestId);
    }
    return reachable;
  }

  /** Our requests that wait behind `peer`. */
  watchersOf(peer: number): string[] {
    return [...this.#watching].filter(([, ahead]) => ahead.includes(peer)).map(([requestId]) => requestId);
  }

  /**
   * Waits briefly until all wake-ups are sent. A process that exits right after an eviction would otherwise lose them.
   */
  async sent(): Promise<void> {
    const busy = [...this.#sockets].filter((socket) => socket.writableLength > 0);
    if (busy.length === 0) return;
    // The callback runs when earlier writes have been sent or the socket has failed.
    const flushed = busy.map((socket) => new Promise<void>((resolve) => socket.write("", () => resolve())));
    await Promise.race([Promise.all(flushed), sleep(this.#clock, MAX_FLUSH_MS)]);
  }

  close(): void {
    this.#server?.close();
    for (const socket of this.#sockets) socket.destroy();
    this.#links.clear();
    this.#callers.clear();
    this.#watching.clear();
    this.#directory.close();
  }

  #linkTo({ peer, socket }: Address): Link | undefined {
    const known = this.#links.get(peer);
    if (known !== undefined) return known;
    const failedAtMs = this.#failedAtMs.get(peer) ?? -Infinity;
    if (socket === null || this.#clock.monotonicMs() - failedAtMs < RETRY_AFTER_MS) return undefined;
    const path = this.#directory.resolve(socket);
    return path === undefined ? undefined : this.#link(createConnection({ path }), peer);
  }

  #link(socket: Socket, peer: number): Link {
    const link: Link = { socket, watchers: new Set() };
    this.#links.set(peer, link);
    this.#read(socket, () => {});
    socket.on("close", () => {
      if (this.#links.get(peer) !== link) return;
      this.#links.delete(peer);
      if (this.#failedAtMs.size >= MAX_FAILURES) this.#failedAtMs.clear();
      this.#failedAtMs.set(peer, this.#clock.monotonicMs());
      if (link.watchers.size > 0) this.#events.linkEnded(peer);
    });
    socket.write(`from ${this.#self}\n`);
    if (this.#links.size > MAX_IDLE_LINKS) this.#dropIdle();
    return link;
  }

  #accept(socket: Socket): void {
    this.#read(socket, (peer) => {
      this.#callers.set(peer, socket);
      socket.on("close", () => {
        if (this.#callers.get(peer) === socket) this.#callers.delete(peer);
      });
    });
  }

  #dropIdle(): void {
    for (const [peer, link] of this.#links) {
      if (this.#links.size <= MAX_IDLE_LINKS) return;
      if (link.watchers.size > 0) continue;
      this.#links.delete(peer);
      link.socket.end();
    }
  }

  #read(socket: Socket, from: (peer: number) => void): void {
    let rest = "";
    this.#sockets.add(socket);
    socket.unref();
    // The "close" listener handles failures.
    socket.on("error", () => {});
    socket.on("close", () => this.#sockets.delete(socket));
    socket.setEncoding("latin1");
    socket.on("data", (chunk: string) => {
      const lines = (rest + chunk).split("\n");
      rest = lines.pop() ?? "";
      if (rest.length > MAX_LINE_LENGTH) socket.destroy();
      else for (const line of lines) this.#receive(line, from);
    });
  }

  #receive(line: string, from: (peer: number) => void): void {
    const [kind, subject = "", token = ""] = line.split(" ");
    if (kind === "granted" && /^\d{1,16}$/.test(token)) this.#events.granted(subject, BigInt(token));
    else if (kind === "check") this.#events.check(subject);
    else if (kind === "from" && /^\d{1,16}$/.test(subject)) from(Number(subject));
  }
}
