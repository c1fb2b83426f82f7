/** Access control lists. Each node has its own; nothing is inherited from the parent. */
import { createHash } from "node:crypto";
import type { JuteReader, JuteWriter } from "./jute.ts";
import { invalidArgument } from "./errors.ts";

/** Permission bits. Combine them with `|`. */
export const Permission = { read: 1, write: 2, create: 4, delete: 8, admin: 16, all: 31 } as const;

export interface AclEntry {
  readonly permissions: number;
  /** "world", "auth", "digest", "ip", "x509", "sasl" … */
  readonly scheme: string;
  /** The identity, in the format of the scheme. */
  readonly id: string;
}

export type Acl = readonly AclEntry[];

/** Grants all permissions to anyone. The default without credentials. */
export const OPEN_ACL: Acl = [{ permissions: Permission.all, scheme: "world", id: "anyone" }];
/** Grants read permission to anyone. */
export const READ_ACL: Acl = [{ permissions: Permission.read, scheme: "world", id: "anyone" }];
/** Grants all permissions to the identities of the creating session. The default with credentials. */
export const CREATOR_ACL: Acl = [{ permissions: Permission.all, scheme: "auth", id: "" }];

/** Returns the ACL id for the "digest" scheme, using SHA-1, the server's default algorithm. */
export function digestId(user: string, password: string): string {
  if (user.includes(":")) throw invalidArgument("a digest user name must not contain a colon");
  return `${user}:${createHash("sha1").update(`${user}:${password}`).digest("base64")}`;
}

const MIN_ENTRY_BYTES = 12;

export function writeAcl(writer: JuteWriter, acl: Acl): JuteWriter {
  return writer.vector(acl, (out, { permissions, scheme, id }) => out.int32(permissions).string(scheme).string(id));
}

export function readAcl(reader: JuteReader): AclEntry[] {
  return reader.vector(MIN_ENTRY_BYTES, (entry) => ({
    permissions: entry.int32(),
    scheme: entry.string(),
    id: entry.string(),
  }));
}
