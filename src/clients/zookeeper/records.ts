/** The records of the wire protocol that are not requests. Source: `zookeeper.jute` of Apache ZooKeeper. */
import { JuteReader, type JuteWriter } from "./jute.ts";
import { packet } from "./frames.ts";
import { PASSWORD_BYTES } from "./protocol.ts";

/** The metadata of a node. */
export interface Stat {
  /** The id of the transaction that created the node. */
  readonly czxid: bigint;
  /** The transaction that last changed its data. */
  readonly mzxid: bigint;
  /** The creation time on the server's clock, in milliseconds since the Unix epoch. */
  readonly ctimeMs: number;
  /** The time of the last data change. */
  readonly mtimeMs: number;
  /** The number of data changes. */
  readonly version: number;
  /** The number of child creations and deletions. This is not the sequence counter. */
  readonly cversion: number;
  /** The number of ACL changes. */
  readonly aversion: number;
  /** The owning session of an ephemeral node; 0 for all other types. */
  readonly ephemeralOwner: bigint;
  readonly dataLength: number;
  readonly numChildren: number;
  /** The transaction that last added or removed a child. */
  readonly pzxid: bigint;
}

export function readStat(reader: JuteReader): Stat {
  return {
    czxid: reader.int64(),
    mzxid: reader.int64(),
    ctimeMs: Number(reader.int64()),
    mtimeMs: Number(reader.int64()),
    version: reader.int32(),
    cversion: reader.int32(),
    aversion: reader.int32(),
    ephemeralOwner: reader.int64(),
    dataLength: reader.int32(),
    numChildren: reader.int32(),
    pzxid: reader.int64(),
  };
}

export interface ConnectRequest {
  readonly lastZxid: bigint;
  readonly timeoutMs: number;
  /** 0 requests a new session. */
  readonly sessionId: bigint;
  readonly password: Uint8Array;
}

export function connectPacket({ lastZxid, timeoutMs, sessionId, password }: ConnectRequest): Buffer {
  return packet((writer) =>
    writer.int32(0).int64(lastZxid).int32(timeoutMs).int64(sessionId).buffer(password).bool(false),
  );
}

export interface ConnectResponse {
  /** 0 or less: the session is unknown, expired, or the password is wrong. */
  readonly timeoutMs: number;
  readonly sessionId: bigint;
  readonly password: Buffer;
}

export function readConnectResponse(body: Buffer): ConnectResponse {
  const reader = new JuteReader(body);
  reader.int32(); // the protocol version, always 0; a read-only flag may follow at the end
  return { timeoutMs: reader.int32(), sessionId: reader.int64(), password: reader.buffer() };
}

export const NO_PASSWORD: Uint8Array = new Uint8Array(PASSWORD_BYTES);

/** A notification in its wire format. */
export interface ServerEvent {
  readonly type: number;
  readonly path: string;
}

export function readServerEvent(reader: JuteReader): ServerEvent {
  const type = reader.int32();
  reader.int32(); // the state of the connection: always "connected"
  return { type, path: reader.string() };
}

export function writePaths(writer: JuteWriter, paths: readonly string[]): void {
  writer.vector(paths, (out, path) => out.string(path));
}

export function readPaths(reader: JuteReader): string[] {
  return reader.vector(4, (out) => out.string());
}
