/** Encodes each request and decodes its reply. Paths are already validated and include the chroot. */
import { type Acl, type AclEntry, readAcl, writeAcl } from "./acl.ts";
import { NO_NODE } from "./errors.ts";
import type { JuteReader, JuteWriter } from "./jute.ts";
import { CREATE_FLAGS, type CreateMode, OpCode } from "./protocol.ts";
import { readPaths, readStat, type Stat } from "./records.ts";

export interface Operation<T> {
  readonly opCode: number;
  /** The operation's name in messages, such as "getData". */
  readonly verb: string;
  readonly path?: string | undefined;
  /** False for a read, which can be sent again after a lost connection. */
  readonly changes: boolean;
  encode(writer: JuteWriter): void;
  decode(reader: JuteReader): T;
  /** Converts an expected server error into a value. */
  recover?(errorCode: number): { readonly value: T } | undefined;
  /** Called synchronously in reply order, before the promise settles. Watches are registered here. */
  answered?(errorCode: number): void;
}

export interface CreatedNode {
  /** Includes the sequence number of a sequential node. */
  readonly path: string;
  readonly stat: Stat;
}

export interface NodeData {
  /** Empty if the data is null. */
  readonly data: Buffer;
  readonly stat: Stat;
}

export interface NodeChildren {
  /** The unordered names, without the parent path. */
  readonly children: string[];
  readonly stat: Stat;
}

export interface NodeAcl {
  readonly acl: AclEntry[];
  readonly stat: Stat;
}

export interface AuthenticatedId {
  readonly scheme: string;
  readonly id: string;
}

export interface CreateRequest {
  readonly path: string;
  readonly data: Uint8Array;
  readonly acl: Acl;
  readonly mode: CreateMode;
  readonly ttlMs: number;
}

export const isTtl = (mode: CreateMode): boolean => mode === "ttl" || mode === "ttl-sequential";
export const isEphemeral = (mode: CreateMode): boolean => mode.startsWith("ephemeral");
export const isSequential = (mode: CreateMode): boolean => mode.endsWith("sequential");

export function createOpCode(mode: CreateMode): number {
  if (isTtl(mode)) return OpCode.createTtl;
  return mode === "container" ? OpCode.createContainer : OpCode.create2;
}

export function writeCreate(writer: JuteWriter, { path, data, acl, mode, ttlMs }: CreateRequest): void {
  writer.string(path).buffer(data);
  writeAcl(writer, acl);
  writer.int32(CREATE_FLAGS[mode]);
  if (isTtl(mode)) writer.int64(BigInt(ttlMs));
}

const nothing = (): void => {};

/** `showPath` removes the chroot from a server path. */
export function create(request: CreateRequest, showPath: (path: string) => string): Operation<CreatedNode> {
  return {
    opCode: createOpCode(request.mode),
    verb: "create",
    path: request.path,
    changes: true,
    encode: (writer) => writeCreate(writer, request),
    decode: (reader) => ({ path: showPath(reader.string()), stat: readStat(reader) }),
  };
}

/** A request that starts with a path and is named like its op code. `encode` writes the remaining fields. */
function read<T>(
  verb: keyof typeof OpCode,
  path: string,
  encode: Operation<T>["encode"],
  decode: Operation<T>["decode"],
): Operation<T> {
  return { opCode: OpCode[verb], verb, path, changes: false, encode: (writer) => encode(writer.string(path)), decode };
}

function write<T>(...parameters: Parameters<typeof read<T>>): Operation<T> {
  return { ...read(...parameters), changes: true };
}

export function remove(path: string, version: number): Operation<void> {
  return write("delete", path, (writer) => writer.int32(version), nothing);
}

export function exists(path: string, watch: boolean): Operation<Stat | null> {
  return {
    ...read("exists", path, (writer) => writer.bool(watch), readStat),
    recover: (errorCode) => (errorCode === NO_NODE ? { value: null } : undefined),
  };
}

export function getData(path: string, watch: boolean): Operation<NodeData> {
  const decode = (reader: JuteReader): NodeData => ({ data: reader.buffer(), stat: readStat(reader) });
  return read("getData", path, (writer) => writer.bool(watch), decode);
}

export function setData(path: string, data: Uint8Array, version: number): Operation<Stat> {
  return write("setData", path, (writer) => writer.buffer(data).int32(version), readStat);
}

export function getChildren(path: string, watch: boolean): Operation<NodeChildren> {
  const decode = (reader: JuteReader): NodeChildren => ({ children: readPaths(reader), stat: readStat(reader) });
  return read("getChildren", path, (writer) => writer.bool(watch), decode);
}

export function sync(path: string): Operation<void> {
  return read("sync", path, nothing, nothing);
}

export function getAcl(path: string): Operation<NodeAcl> {
  return read("getAcl", path, nothing, (reader) => ({ acl: readAcl(reader), stat: readStat(reader) }));
}

export function setAcl(path: string, acl: Acl, version: number): Operation<Stat> {
  return write("setAcl", path, (writer) => writeAcl(writer, acl).int32(version), readStat);
}

export function addWatch(path: string, mode: number): Operation<void> {
  return read("addWatch", path, (writer) => writer.int32(mode), nothing);
}

export function removeWatches(path: string, kind: number): Operation<void> {
  return read("removeWatches", path, (writer) => writer.int32(kind), nothing);
}

export function getEphemerals(prefix: string): Operation<string[]> {
  return read("getEphemerals", prefix, nothing, readPaths);
}

export function whoAmI(): Operation<AuthenticatedId[]> {
  return {
    opCode: OpCode.whoAmI,
    verb: "whoAmI",
    changes: false,
    encode: nothing,
    decode: (reader) => reader.vector(8, (entry) => ({ scheme: entry.string(), id: entry.string() })),
  };
}

export function closeSession(): Operation<void> {
  return { opCode: OpCode.closeSession, verb: "close", changes: true, encode: nothing, decode: nothing };
}
