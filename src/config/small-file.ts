/** Reads a file that the user names. A wrong path may lead to a huge file or an endless device. */
import { closeSync, openSync, readSync } from "node:fs";

const CHUNK_BYTES = 16_384;
/** By byte order mark. */
const ENCODINGS: Readonly<Record<string, string>> = { fffe: "utf-16le", feff: "utf-16be" };

/** Returns undefined if the file has more than `maxBytes`. Also reads a pipe. Throws the errors of `node:fs`. */
export function readSmallFile(path: string, maxBytes: number): Buffer | undefined {
  const descriptor = openSync(path, "r");
  try {
    const buffer = Buffer.alloc(CHUNK_BYTES);
    const chunks: Buffer[] = [];
    let length = 0;
    while (length <= maxBytes) {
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

/**
 * Like `readSmallFile`, for UTF-8, or for UTF-16 with a byte order mark, which Windows PowerShell writes. The mark is
 * removed.
 */
export function readSmallText(path: string, maxBytes: number): string | undefined {
  const content = readSmallFile(path, maxBytes);
  return content && new TextDecoder(ENCODINGS[content.toString("hex", 0, 2)] ?? "utf-8").decode(content);
}
