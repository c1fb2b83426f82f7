/** The server's end of a connection. It speaks the wire protocol, and knows the requests that the locks make. */
import { FrameReader, packet } from "../../../src/clients/zookeeper/frames.ts";
import { JuteReader, type JuteWriter } from "../../../src/clients/zookeeper/jute.ts";
import { EventType, OpCode, PASSWORD_BYTES, Xid } from "../../../src/clients/zookeeper/protocol.ts";
import { readPaths, writePaths } from "../../../src/clients/zookeeper/records.ts";
import { type Member, type ServerSession, type SimulatedZooKeeper, SYNC_LIMIT_TICKS } from "./server.ts";
import { type Change, parentOf, Refusal, writeStat } from "./tree.ts";

export interface Peer {
  send(bytes: Buffer): void;
  close(): void;
}

type Reply = (writer: JuteWriter) => void;

const MAX_PACKET_BYTES = 1_048_576;
const NOT_TRIED = -2;
const NO_NODE = -101;
const NO_WATCHER = -121;
const CONNECTED = 3;
const NO_BODY: Reply = () => {};

export class ServerConnection {
  readonly member: Member;
  readonly #server: SimulatedZooKeeper;
  readonly #peer: Peer;
  readonly #frames = new FrameReader(MAX_PACKET_BYTES);
  readonly #watches: Record<"data" | "children" | "persistent" | "recursive", Set<string>> = {
    data: new Set(),
    children: new Set(),
    persistent: new Set(),
    recursive: new Set(),
  };
  #session: ServerSession | undefined;

  constructor(member: Member, peer: Peer) {
    this.member = member;
    this.#server = member.ensemble;
    this.#peer = peer;
    this.#server.connections.add(this);
  }

  /** Closes the connection. Idempotent. */
  end(): void {
    if (this.#session?.connection === this) this.#session.connection = undefined;
    if (this.#server.connections.delete(this)) this.#peer.close();
  }

  receive(bytes: Buffer): void {
    if (this.member.closedUntilMs > this.member.process.world.nowMs) return this.end();
    if (bytes.length === 4) return this.#fourLetterWord(bytes.toString());
    for (const body of this.#frames.frames(bytes)) {
      if (!this.#server.connections.has(this)) return;
      if (this.#session === undefined) this.#handshake(new JuteReader(body));
      else this.#request(new JuteReader(body), this.#session);
    }
  }

  /** An event uses up the standard watches that it triggers. A recursive watch receives no `childrenChanged` events. */
  notifyOf({ type, path }: Change): void {
    const { data, children, persistent, recursive } = this.#watches;
    const triggers =
      type === EventType.childrenChanged
        ? [children.delete(path)]
        : [
            data.delete(path),
            type === EventType.deleted && children.delete(path),
            recursive.has(path) || recursive.has(parentOf(path)),
          ];
    if (triggers.includes(true) || persistent.has(path)) this.#notify(type, path);
  }

  #notify(type: number, path: string): void {
    const event = (writer: JuteWriter): unknown => writer.int32(type).int32(CONNECTED).string(path);
    this.#peer.send(packet((writer) => event(writer.int32(Xid.notification).int64(-1n).int32(0))));
  }

  #fourLetterWord(word: string): void {
    const { members, tickMs } = this.#server;
    const mode = `Mode: ${members.length === 1 ? "standalone" : "follower"}\n`;
    this.#peer.send(Buffer.from(word === "srvr" ? mode : `tickTime=${tickMs}\nsyncLimit=${SYNC_LIMIT_TICKS}\n`));
    this.end();
  }

  #handshake(reader: JuteReader): void {
    reader.int32(); // protocol version
    reader.int64(); // last transaction seen
    const timeoutMs = reader.int32();
    const session = this.#server.attach(reader.int64(), reader.buffer(), timeoutMs, this);
    this.#session = session;
    const { timeoutMs: agreedMs = 0, id = 0n, password = Buffer.alloc(PASSWORD_BYTES) } = session ?? {};
    this.#peer.send(packet((writer) => writer.int32(0).int32(agreedMs).int64(id).buffer(password)));
    if (session === undefined) this.end();
  }

  #request(reader: JuteReader, session: ServerSession): void {
    session.heardAtMs = this.#server.process.monotonicMs();
    const xid = reader.int32();
    const opCode = reader.int32();
    let error = 0;
    let reply = NO_BODY;
    try {
      reply = this.#execute(opCode, reader, session);
    } catch (reason) {
      if (!(reason instanceof Refusal)) throw reason;
      error = reason.code;
    }
    this.#peer.send(packet((writer) => reply(writer.int32(xid).int64(this.#server.tree.zxid).int32(error))));
    if (opCode === OpCode.closeSession) this.end();
  }

  /** Throws `Refusal`. */
  #execute(opCode: number, reader: JuteReader, session: ServerSession): Reply {
    switch (opCode) {
      case OpCode.ping:
      case OpCode.sync:
        return NO_BODY;
      case OpCode.closeSession:
        this.#server.endSession(session);
        return NO_BODY;
      case OpCode.multi:
        return this.#multi(reader, session);
      case OpCode.exists:
      case OpCode.getData:
      case OpCode.getChildren:
        return this.#read(opCode, reader.string(), reader.bool());
      case OpCode.getEphemerals: {
        const prefix = reader.string();
        const paths = this.#server.tree.ephemeralsOf(session.id).filter((path) => path.startsWith(prefix));
        return (writer) => writer.vector(paths, (out, path) => out.string(path));
      }
      case OpCode.setWatches:
      case OpCode.setWatches2:
        this.#setWatches(reader, opCode === OpCode.setWatches2);
        return NO_BODY;
      case OpCode.addWatch: {
        const path = reader.string();
        this.#watches[reader.int32() === 0 ? "persistent" : "recursive"].add(path);
        return NO_BODY;
      }
      case OpCode.removeWatches: {
        const path = reader.string();
        const { children, data } = this.#watches;
        const sets = [[children], [data]][reader.int32() - 1] ?? Object.values(this.#watches);
        if (!sets.map((set) => set.delete(path)).includes(true)) throw new Refusal(NO_WATCHER);
        return NO_BODY;
      }
      default:
        return this.#parseWrite(opCode, reader, session)();
    }
  }

  /** Returns the function that applies the write. */
  #parseWrite(opCode: number, reader: JuteReader, session: ServerSession): () => Reply {
    const { tree, process } = this.#server;
    const path = reader.string();
    if (opCode === OpCode.delete || opCode === OpCode.check) {
      const version = reader.int32();
      return () => (opCode === OpCode.delete ? tree.delete(path, version) : tree.get(path, version), NO_BODY);
    }
    const data = Buffer.from(reader.buffer());
    if (opCode === OpCode.setData) {
      const version = reader.int32();
      return () => {
        const node = tree.setData(path, data, version, process.wallMs());
        return (writer) => writeStat(writer, node);
      };
    }
    if (opCode !== OpCode.create2 && opCode !== OpCode.createContainer)
      throw new Error(`the simulated ZooKeeper does not implement op code ${opCode}`);
    reader.vector(12, (entry) => [entry.int32(), entry.string(), entry.string()]); // ACLs are not simulated
    const flags = reader.int32();
    const owner = flags === 1 || flags === 3 ? session.id : 0n;
    const how = { owner, sequential: flags === 2 || flags === 3, isContainer: flags === 4, nowMs: process.wallMs() };
    return () => {
      const created = tree.create(path, data, how);
      const node = tree.get(created);
      return (writer) => writeStat(writer.string(created), node);
    };
  }

  #multi(reader: JuteReader, session: ServerSession): Reply {
    const parts: { readonly opCode: number; readonly apply: () => Reply }[] = [];
    for (;;) {
      const [opCode, isDone] = [reader.int32(), reader.bool(), reader.int32()];
      if (isDone) break;
      parts.push({ opCode, apply: this.#parseWrite(opCode, reader, session) });
    }
    const replies: Reply[] = [];
    let failure: number | undefined;
    try {
      this.#server.tree.transact(() => parts.forEach(({ apply }) => replies.push(apply())));
    } catch (reason) {
      if (!(reason instanceof Refusal)) throw reason;
      failure = reason.code;
    }
    return (writer) => {
      for (const [index, { opCode }] of parts.entries()) {
        if (failure === undefined) replies[index]?.(writer.int32(opCode).bool(false).int32(0));
        else {
          const code = index < replies.length ? 0 : index === replies.length ? failure : NOT_TRIED;
          writer.int32(OpCode.error).bool(false).int32(code).int32(code);
        }
      }
      writer.int32(OpCode.error).bool(true).int32(-1);
    };
  }

  #read(opCode: number, path: string, watch: boolean): Reply {
    const node = this.#server.tree.find(path);
    // Only `exists` leaves a watch on a missing node.
    if (watch && (node !== undefined || opCode === OpCode.exists))
      this.#watches[opCode === OpCode.getChildren ? "children" : "data"].add(path);
    if (node === undefined) throw new Refusal(NO_NODE);
    return (writer) => {
      if (opCode === OpCode.getData) writer.buffer(node.data);
      if (opCode === OpCode.getChildren) writePaths(writer, [...node.children]);
      writeStat(writer, node);
    };
  }

  /** Reports what has changed since the client's last transaction, and restores the other watches. */
  #setWatches(reader: JuteReader, hasPersistent: boolean): void {
    const { tree } = this.#server;
    const sinceZxid = reader.int64();
    for (const path of readPaths(reader)) {
      const node = tree.find(path);
      if (node === undefined) this.#notify(EventType.deleted, path);
      else if (node.mzxid > sinceZxid) this.#notify(EventType.dataChanged, path);
      else this.#watches.data.add(path);
    }
    for (const path of readPaths(reader)) {
      if (tree.find(path) === undefined) this.#watches.data.add(path);
      else this.#notify(EventType.created, path);
    }
    for (const path of readPaths(reader)) {
      const node = tree.find(path);
      if (node === undefined) this.#notify(EventType.deleted, path);
      else if (node.pzxid > sinceZxid) this.#notify(EventType.childrenChanged, path);
      else this.#watches.children.add(path);
    }
    if (!hasPersistent) return;
    for (const path of readPaths(reader)) this.#watches.persistent.add(path);
    for (const path of readPaths(reader)) this.#watches.recursive.add(path);
  }
}
