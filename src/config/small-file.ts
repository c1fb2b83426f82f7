/** Reads a file that the user names. A wrong path may lead to a huge file or an endless device. */
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";

const CHUNK_BYTES = 16_384;
const MIB = 2 ** 20;

type FileKind = "url" | "env" | "token" | "tls" | "kubeconfig";

const MAX_BYTES: Readonly<Record<FileKind, number>> = {
  url: 65_536,
  env: MIB,
  token: MIB,
  /** An operating system's whole CA bundle has about 1 MiB at most. */
  tls: 4 * MIB,
  /** Enough for a few thousand clusters with embedded certificates. */
  kubeconfig: 16 * MIB,
};

/** For messages, such as "4 MiB". */
export function sizeLimit(kind: FileKind): string {
  return `${MAX_BYTES[kind] / MIB} MiB`;
}

/** Returns undefined if the file exceeds the limit of its kind. Also reads a pipe. Throws the errors of `node:fs`. */
export function readSmallFile(path: string, kind: FileKind): Buffer | undefined {
  const { closeSync, openSync, readSync } = process.getBuiltinModule("node:fs");
  const descriptor = openSync(path, "r");
  try {
    const buffer = Buffer.alloc(CHUNK_BYTES);
    const chunks: Buffer[] = [];
    let length = 0;
    while (length <= MAX_BYTES[kind]) {
      const count = readSync(descriptor, buffer);
      if (count === 0) return Buffer.concat(chunks);
      chunks.push(Buffer.from(buffer.subarray(0, count)));
      length += count;
    }
    return undefined;
  } finally {
    closeSync(descriptor);
  }
}

/** `readSmallFile`, followed by `decodeText`. */
export function readSmallText(path: string, kind: FileKind): string | undefined {
  const content = readSmallFile(path, kind);
  return content && decodeText(content);
}

/** Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. The mark is removed. */
export function decodeText(content: Buffer): string {
  return new TextDecoder(getBOMEncoding(content) ?? "utf-8").decode(content);
}
