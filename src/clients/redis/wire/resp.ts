/** RESP2, the wire format of Redis: https://redis.io/docs/latest/develop/reference/protocol-spec/ */
import { heapBudget } from "../../../runtime/heap.ts";
import type { Command } from "../connection.ts";

/** An error reply is an `Error`. An integer that a number cannot represent exactly is a string. */
export type Reply = string | number | null | Error | Reply[];

/** The bounds of one reply. */
export interface ReplyLimits {
  readonly maxBytes: number;
  /** The elements of all its arrays together. */
  readonly maxElements: number;
  readonly maxDepth: number;
  /** A status or an error, including the type and the line ending. */
  readonly maxLineBytes: number;
}

/** The largest legitimate reply is a queue, and these fit one of about a million requests. */
const LIMITS: ReplyLimits = { maxBytes: 2 ** 28, maxElements: 2 ** 23, maxDepth: 16, maxLineBytes: 2 ** 16 };

/**
 * The most heap that a value occupies, apart from its text. An error has a stack trace, and an array has spare
 * capacity.
 */
const HEAP_BYTES = { scalar: 32, array: 200, error: 2_000 };
/** Several connections may be receiving a reply at once. */
const REPLIES_PER_HEAP = 8;
/** A reader may split a string into many small ones. */
const STRINGS_PER_HEAP = 64;
/** The heap size is not even read for less. */
const ALWAYS_FITS_BYTES = 2 ** 18;

/** The message never quotes the input, which may contain a secret. */
export class ProtocolError extends Error {
  override readonly name = "ProtocolError";

  constructor(problem: string) {
    super(`invalid reply from the server: ${problem}`);
  }
}

const CR = 0x0d;
const LF = 0x0a;
const STATUS = 0x2b;
const MINUS = 0x2d;
const INTEGER = 0x3a;
const STRING = 0x24;
const ARRAY = 0x2a;
const ZERO = 0x30;
const MAX_DIGITS = 19;
const INCOMPLETE = -1;
const EMPTY = Buffer.alloc(0);

/** What separates a short word from the previous one, by its length in bytes. */
const SEPARATORS: readonly string[] = Array.from({ length: 128 }, (_, bytes) => separatorFor(bytes));

function separatorFor(bytes: number): string {
  return `\r\n$${bytes}\r\n`;
}

/** Each concatenation allocates more than most words are long, so there are only two per word. */
export function encodeCommand(command: Command): string {
  let text = `*${command.length}`;
  for (const word of command) {
    const bytes = Buffer.byteLength(word);
    text += (SEPARATORS[bytes] ?? separatorFor(bytes)) + word;
  }
  return `${text}\r\n`;
}

/** Parses a stream of replies, however it is split into chunks. */
export class ReplyParser {
  readonly #onReply: (reply: Reply) => void;
  readonly #limits: ReplyLimits;
  /** The unfinished arrays, outermost first. */
  readonly #arrays: { readonly items: Reply[]; readonly length: number }[] = [];
  /** The start of an unfinished value. Only the first `#restLength` bytes are valid. */
  #rest = EMPTY;
  #restLength = 0;
  /** The size of the current reply so far. */
  #bytes = 0;
  #elements = 0;
  #heapBytes = 0;
  /** The second result of `#readInteger`. */
  #integer = 0;

  constructor(onReply: (reply: Reply) => void, limits: ReplyLimits = LIMITS) {
    this.#onReply = onReply;
    this.#limits = limits;
  }

  /**
   * Reports each reply that `chunk` completes, and keeps no reference to it. After a `ProtocolError` the parser is
   * unusable.
   */
  push(chunk: Buffer): void {
    const isContinued = this.#restLength > 0;
    if (isContinued) this.#keep(chunk);
    const data = isContinued ? this.#rest.subarray(0, this.#restLength) : chunk;
    let start = 0;
    while (start < data.length) {
      const end = this.#readValue(data, start);
      if (end === INCOMPLETE) break;
      start = end;
    }
    if (isContinued && start === 0) return;
    this.#rest = EMPTY;
    this.#restLength = 0;
    if (start < data.length) this.#keep(data.subarray(start));
  }

  /** Doubling keeps a long string linear in its length. */
  #keep(bytes: Buffer): void {
    const length = this.#restLength + bytes.length;
    if (length > this.#rest.length) {
      const larger = Buffer.allocUnsafe(Math.max(length, 2 * this.#rest.length));
      this.#rest.copy(larger, 0, 0, this.#restLength);
      this.#rest = larger;
    }
    bytes.copy(this.#rest, this.#restLength);
    this.#restLength = length;
  }

  /** Reads one scalar or the header of an array. Like the methods below, it returns the end offset or `INCOMPLETE`. */
  #readValue(data: Buffer, start: number): number {
    const type = data[start];
    if (type === STATUS || type === MINUS) return this.#readLine(data, start);
    if (type !== INTEGER && type !== STRING && type !== ARRAY) throw new ProtocolError("it is not the Redis protocol");
    const end = this.#readInteger(data, start + 1);
    if (end === INCOMPLETE) return end;
    const integer = this.#integer;
    if (type === INTEGER) {
      this.#add(Number.isSafeInteger(integer) ? integer : data.toString("latin1", start + 1, end - 2), end - start);
    } else if (integer === -1) this.#add(null, end - start);
    else if (integer < 0) throw new ProtocolError("a length is negative");
    else if (type === STRING) return this.#readString(data, start, end, end + integer);
    else this.#openArray(integer, end - start);
    return end;
  }

  #readInteger(data: Buffer, start: number): number {
    const first = data[start] === MINUS ? start + 1 : start;
    let value = 0;
    for (let at = first; at < data.length; at++) {
      const byte = data[at] as number;
      if (byte === CR && at > first) {
        this.#integer = first === start ? value : 0 - value;
        return lineEnd(data, at);
      }
      const digit = byte - ZERO;
      if (digit < 0 || digit > 9 || at - first === MAX_DIGITS) throw new ProtocolError("a number is malformed");
      value = value * 10 + digit;
    }
    return INCOMPLETE;
  }

  #readLine(data: Buffer, start: number): number {
    const { maxLineBytes } = this.#limits;
    const found = data.indexOf(CR, start);
    if ((found < 0 ? data.length : found) + 2 - start > maxLineBytes)
      throw new ProtocolError(`a line exceeds ${maxLineBytes} bytes`);
    const end = found < 0 ? INCOMPLETE : lineEnd(data, found);
    if (end === INCOMPLETE) return end;
    const text = data.toString("utf8", start + 1, found);
    this.#allocate(2 * text.length + (data[start] === MINUS ? HEAP_BYTES.error : 0));
    this.#add(data[start] === MINUS ? new Error(text) : text, end - start);
    return end;
  }

  #readString(data: Buffer, start: number, from: number, to: number): number {
    this.#checkSize(to + 2 - start);
    requireRoom(to - from, STRINGS_PER_HEAP);
    const end = lineEnd(data, to);
    if (end === INCOMPLETE) return end;
    this.#allocate(2 * (to - from));
    this.#add(data.toString("utf8", from, to), end - start);
    return end;
  }

  #openArray(length: number, bytes: number): void {
    const { maxDepth, maxElements } = this.#limits;
    if (this.#arrays.length === maxDepth) throw new ProtocolError(`it nests more than ${maxDepth} arrays`);
    this.#elements += length;
    if (this.#elements > maxElements) throw new ProtocolError(`it has more than ${maxElements} elements`);
    this.#allocate(HEAP_BYTES.array + length * HEAP_BYTES.scalar);
    if (length === 0) return this.#add([], bytes);
    this.#checkSize(bytes);
    this.#bytes += bytes;
    this.#arrays.push({ items: [], length });
  }

  #add(value: Reply, bytes: number): void {
    this.#checkSize(bytes);
    this.#bytes += bytes;
    let finished = value;
    for (let array = this.#arrays.at(-1); array !== undefined; array = this.#arrays.at(-1)) {
      if (array.items.push(finished) < array.length) return;
      finished = array.items;
      this.#arrays.pop();
    }
    this.#bytes = this.#elements = this.#heapBytes = 0;
    this.#onReply(finished);
  }

  #allocate(bytes: number): void {
    requireRoom((this.#heapBytes += bytes), REPLIES_PER_HEAP);
  }

  #checkSize(moreBytes: number): void {
    const { maxBytes } = this.#limits;
    if (this.#bytes + moreBytes > maxBytes) throw new ProtocolError(`it exceeds ${maxBytes} bytes`);
  }
}

function requireRoom(bytes: number, perHeap: number): void {
  if (bytes > ALWAYS_FITS_BYTES && bytes * perHeap > heapBudget())
    throw new ProtocolError("it exceeds what the heap of this process can hold. Raise --max-old-space-size.");
}

function lineEnd(data: Buffer, at: number): number {
  if (at + 2 > data.length) return INCOMPLETE;
  if (data[at] !== CR || data[at + 1] !== LF) throw new ProtocolError("a line ending is missing");
  return at + 2;
}
